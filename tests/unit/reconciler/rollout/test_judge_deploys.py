"""When a deployed version is rolled back during its watch period."""

from __future__ import annotations

from dataclasses import replace

import pytest

from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.rollout.judge import RELOAD_GRACE_S, UPDATE_TIMEOUT_S, Observation, judge
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.function import DEFAULT_WATCH_S
from funker.spec.labels import write_policies
from funker.spec.rollout import AUTHOR
from funker.spec.versions import DeployInfo
from tests.unit.version_history import ANN, History

HEALTHY = FunctionStatus()
LOOPING = FunctionStatus(crash_loop=CrashLoop(crashes=3, how="exited with status 1", uptime_s=5))
FAILING = FunctionStatus(failing="OSError: no database\nmore")
REASON = "crash loop: the process exited with status 1 after 5 s, 3 times in a row"


def judged(record, function, status, now, *, is_new=False):
    seen = Observation(name="add", function=function, status=status, has_new_version=is_new)
    return judge(record, seen, now, of_canary=False)


def is_rolled_back(record):
    return record is not None and record.phase == "rolling_back"


@pytest.mark.parametrize("back_to", [0, 1], ids=["deploy", "manual rollback"])
def test_a_reconciler_that_has_just_started_rolls_a_crash_loop_back(back_to):
    history = History()
    at = history.deploy("bad", back_to=back_to)
    record = judged(None, history.seen(), HEALTHY, at + 1)
    assert (record.phase, record.deadline) == ("watching", at + DEFAULT_WATCH_S)
    record = judged(record, history.seen(), LOOPING, at + 20)
    assert (record.phase, record.version, record.reason) == ("rolling_back", 2, REASON)
    assert judged(record, history.seen(), HEALTHY, at + 21) == record, "a decision is final"


def test_a_rollback_that_has_failed_is_not_tried_again():
    history = History()
    at = history.deploy("bad")
    failed = judged(None, history.seen(), LOOPING, at + 20).end("failed")
    assert judged(failed, history.seen(), LOOPING, at + 30) == failed


@pytest.mark.parametrize(
    ("fields", "state", "after_s"),
    [
        ({}, {}, DEFAULT_WATCH_S),
        ({"watch": "10s"}, {}, 20),
        ({"watch": "off"}, {}, -1),
        ({"back_to": 1, "about": DeployInfo(by=AUTHOR)}, {}, 20),
        ({}, {"updating": True}, 20),
        ({}, {"stack": "shop"}, 20),
        ({}, {"labels": {}}, 20),
        ({"labels": {CANARY_LABEL: "{}"}}, {}, 20),
    ],
    ids=["late", "short", "off", "automatic rollback", "rollout", "stack", "undescribed", "canary"],
)
def test_a_crash_loop_outside_a_watch_period_is_not_rolled_back(fields, state, after_s):
    history = History()
    at = history.deploy("bad", **fields)
    assert not is_rolled_back(judged(None, history.seen(**state), LOOPING, at + after_s))


@pytest.mark.parametrize(
    ("status", "after_s", "state", "expected"),
    [
        (HEALTHY, DEFAULT_WATCH_S - 1, {}, "watching"),
        (LOOPING, DEFAULT_WATCH_S - 1, {}, "rolling_back"),
        (LOOPING, DEFAULT_WATCH_S, {}, "kept"),
        (LOOPING, 10 * DEFAULT_WATCH_S, {}, "kept"),
        (FAILING, DEFAULT_WATCH_S, {}, "kept"),
        (LOOPING, DEFAULT_WATCH_S - 1, {"updating": True}, "updating"),
        (LOOPING, DEFAULT_WATCH_S, {"updating": True}, "kept"),
    ],
)
def test_a_problem_that_begins_after_the_watch_period_does_not_roll_a_version_back(
    status, after_s, state, expected
):
    history = History()
    at = history.deploy("bad")
    record = judged(None, history.seen(), HEALTHY, at)
    record = judged(record, history.seen(**state), status, at + after_s)
    assert (record.outcome or record.phase) == expected


def test_a_version_that_was_kept_is_not_judged_again():
    history = History()
    at = history.deploy("better")
    kept = judged(None, history.seen(), HEALTHY, at).end("kept")
    for status in (LOOPING, FAILING):
        assert judged(kept, history.seen(), status, at + 1) == kept


def test_a_healthy_version_is_kept_when_its_period_ends():
    history = History()
    at = history.deploy("better")
    record = judged(judged(None, history.seen(), HEALTHY, at), history.seen(), HEALTHY, at + 300)
    assert (record.phase, record.outcome) == ("ended", "kept")


def test_the_period_begins_at_the_end_of_a_slow_rollout():
    history = History()
    at, record = history.deploy("bad"), None
    for after_s in (400, 600):
        record = judged(record, history.seen(updating=True), HEALTHY, at + after_s, is_new=True)
    record = judged(record, history.seen(), HEALTHY, at + 601)
    assert is_rolled_back(judged(record, history.seen(), LOOPING, at + 600 + DEFAULT_WATCH_S))


def test_a_rollout_whose_replicas_never_replace_the_old_ones_ends():
    history = History()
    at = history.deploy("hangs")
    record = judged(None, history.seen(updating=True), HEALTHY, at)
    record = judged(record, history.seen(updating=True), HEALTHY, at + UPDATE_TIMEOUT_S)
    assert (record.phase, record.outcome) == ("ended", "failed")


def test_a_failed_deploy_does_not_reopen_the_period_of_the_version_before():
    history = History()
    later = history.deploy("proven") + 10 * DEFAULT_WATCH_S
    proven = history.seen()
    history.deploy("refused")
    record = judged(None, history.seen(updating=True), HEALTHY, later, is_new=True)
    record = judged(record, replace(proven, updating=True), HEALTHY, later)
    assert not is_rolled_back(judged(record, proven, LOOPING, later + 20))


def test_a_handler_that_stops_loading_gets_time_to_recover():
    history = History()
    at, record = history.deploy("bad"), None
    for status, after_s in ((FAILING, 1), (HEALTHY, 7), (FAILING, DEFAULT_WATCH_S - 1)):
        record = judged(record, history.seen(), status, at + after_s)
        assert record.phase == "watching"
    record = judged(record, history.seen(), FAILING, at + DEFAULT_WATCH_S + RELOAD_GRACE_S)
    reason = "its handler can't be loaded: OSError: no database"
    assert (record.phase, record.reason) == ("rolling_back", reason)


@pytest.mark.parametrize(
    ("by", "summary"),
    [
        (AUTHOR, f"Rolled back from version 2 to 1: {REASON}"),
        (ANN.by, "Version 3 is being watched"),
    ],
)
def test_an_automatic_rollback_by_an_earlier_release_gets_its_record(by, summary):
    history = History()
    history.deploy("bad")
    at = history.deploy("good", DeployInfo(by=by, message=REASON), back_to=1)
    assert judged(None, history.seen(), HEALTHY, at).summary == summary


def test_a_removed_function_keeps_its_record():
    history = History()
    at = history.deploy("new")
    record = judged(None, history.seen(), HEALTHY, at)
    assert judged(record, None, LOOPING, at) == record


def test_a_record_has_the_access_of_its_version():
    history = History()
    at = history.deploy("new", public=True)
    function = history.seen(labels=history.spec.labels | write_policies(history.spec))
    record = judged(None, function, HEALTHY, at)
    assert (record.kind, record.access.public) == ("deploy", True)


def test_a_version_that_is_not_watched_gets_a_record_only_in_place_of_an_earlier_one():
    history = History()
    assert judged(None, history.seen(), LOOPING, history.versions[0].at) is None, "the first"
    at = history.deploy("watched")
    assert judged(None, history.seen(), HEALTHY, at + DEFAULT_WATCH_S) is None
    earlier = judged(None, history.seen(), HEALTHY, at)
    history.deploy("unwatched", watch="off")
    record = judged(earlier, history.seen(), LOOPING, at)
    assert (record.version, record.outcome) == (3, "kept")


def test_an_update_has_an_hour_and_is_followed_by_a_whole_watch_period():
    history = History()
    at = history.deploy("slow")
    record = judged(None, history.seen(), FAILING, at)
    record = judged(record, history.seen(updating=True), FAILING, at + 1)
    assert (record.phase, record.deadline) == ("updating", at + 3600)
    record = judged(record, history.seen(), FAILING, at + 1000)
    assert (record.phase, record.deadline) == ("watching", at + 1000 + DEFAULT_WATCH_S)
    phases = [judged(record, history.seen(), FAILING, at + now).phase for now in (1014.5, 1015)]
    assert phases == ["watching", "rolling_back"], "only the new replicas' failures count"


def test_an_update_after_the_first_hour_does_not_prolong_a_watch_period():
    history = History()
    at = history.deploy("new", watch="2h")
    record = judged(None, history.seen(), HEALTHY, at)
    assert judged(record, history.seen(updating=True), LOOPING, at + UPDATE_TIMEOUT_S) == record
