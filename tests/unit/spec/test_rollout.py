"""The stored record of a rollout."""

from __future__ import annotations

import json

import pytest

from funker.backends.store_backend import _ROLLOUT_CODEC as CODEC
from funker.spec.rollout import CallCount, RolloutRecord, canary_id, version_id
from funker.spec.versions import DEPLOY_LABEL, NUMBER_LABEL

RECORD = RolloutRecord(function="add", kind="deploy", id="1", phase="watching", started=10)


def test_a_decision_has_ten_minutes_to_be_carried_out():
    decided = RECORD.decide("rolling_back", "crash loop", 20)
    assert (decided.has_step, decided.decided, decided.deadline) == (True, 20, 620)
    assert decided.end("failed", "no engine").to_status() == {
        "kind": "deploy",
        "phase": "ended",
        "version": 0,
        "started": 10,
        "deadline": 0,
        "outcome": "failed",
        "summary": "The new version needs attention: no engine",
    }


@pytest.mark.parametrize(
    ("record", "state"),
    [
        (RECORD.decide("updating", "", 0), "is starting"),
        (RECORD.decide("promoting", "", 0), "is being promoted"),
        (RECORD.decide("aborting", "", 0), "is being aborted"),
        (RECORD.decide("rolling_back", "", 0), "is being rolled back"),
        (RECORD.end("kept"), "is deployed"),
        (RECORD.end("promoted"), "was promoted"),
        (RECORD.end("aborted"), "was aborted"),
        (RECORD.end("withdrawn"), "was withdrawn"),
    ],
)
def test_each_phase_and_outcome_has_a_summary(record, state):
    assert record.summary == f"The new version {state}"


def test_a_record_is_stored_in_the_format_that_earlier_releases_read():
    stored = json.loads(CODEC.encode(RECORD))
    assert stored == {
        "format": 1,
        "function": "add",
        "kind": "deploy",
        "id": "1",
        "phase": "watching",
        "started": 10,
        "access": {},
        "new": [0, 0, -1, -1],
        "old": [0, 0, -1, -1],
        "new_4xx": [0, 0, -1, -1],
        "old_4xx": [0, 0, -1, -1],
        "new_unanswered": [0, 0, -1, -1],
        "old_unanswered": [0, 0, -1, -1],
        **dict.fromkeys(("deadline", "version", "previous", "decided", "failing_since"), 0),
        **dict.fromkeys(("outcome", "reason", "decided_by", "router_epoch"), ""),
        "fallback": "",
        "last_good": "",
        "revision": 0,
    }
    stored["funker"] = "0.4.0"  # which no release reads
    assert CODEC.decode(json.dumps(stored).encode()) == RECORD
    del stored["new_4xx"], stored["old_4xx"]  # as up to release 0.2.0-5
    assert CODEC.decode(json.dumps(stored).encode()) == RECORD


@pytest.mark.parametrize("fields", [{"format": 2}, {"phase": "paused"}])
def test_a_record_of_a_later_release_is_not_read(fields):
    with pytest.raises(ValueError, match="later release"):
        CODEC.decode(json.dumps(RECORD.to_json() | fields).encode())


def test_counts_begin_at_the_first_report_and_continue_after_a_reset():
    count = CallCount().updated(100, 50)
    assert count.error_rate == 0
    count = count.updated(104, 51).updated(6, 2)
    assert (count.calls, count.errors, count.error_rate) == (10, 3, 0.3)


def test_the_id_of_a_version_stays_the_same_across_releases():
    assert version_id({NUMBER_LABEL: "2", DEPLOY_LABEL: "{}"}) == "9bf1d685b6364cb9"
    assert (version_id({}), canary_id({})) == ("36a9e7f1c95b82ff", "")
