"""What the requests and the outcome of a replayed handler say about its new version."""

from __future__ import annotations

import pytest

from funker.protocol.messages import PAUSE
from funker_runtime.replay_check.verdicts import Verdict, blocked, of_outcome, respond

CHARGED = {"name": "charge", "kind": "step", "state": "done"}
#: A person has skipped the step `ship` with a signal of its name.
SKIPPED = {"name": "ship", "kind": "", "state": "done", "value": 7}
UNSENT = {"name": "pack", "kind": "", "state": "waiting"}
AWAITED = {"name": "paid", "kind": "signal", "state": "waiting", "is_awaited": True}
JOB = {"steps": [CHARGED, SKIPPED, UNSENT, AWAITED], "patches": {"vat": True}}
COMPATIBLE = Verdict("compatible", "")


def begin(name, kind="step"):
    return {"do": "journal", "begin": [{"name": name, "kind": kind}]}


def diverged(message):
    return {"error": {"exception_type": "ReplayDiverged", "message": f"ReplayDiverged: {message}"}}


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ({"do": "progress"}, {}),
        ({"do": "journal", "load": True}, JOB | {"is_check": True}),
        ({"do": "journal"}, {"steps": []}),
        (begin("ship"), {"steps": [SKIPPED | {"kind": "step"}]}),
        (begin("ship", "sleep"), COMPATIBLE),
        (begin("charge"), COMPATIBLE),
        (begin("pack"), COMPATIBLE),
        (begin("new"), COMPATIBLE),
        ({"do": "submit"}, ("unknown", blocked("funker.jobs").reason)),
    ],
)
def test_a_replay_gets_only_what_its_job_has_seen_and_ends_before_anything_new(sent, expected):
    assert respond(JOB, sent) == expected


@pytest.mark.parametrize(
    ("outcome", "result", "reason"),
    [
        ({"answer": {"content_type": PAUSE}}, "compatible", ""),
        ({"answer": {}}, "diverged", "the handler returns instead of waiting for 'paid'"),
        ({"blocked": "mail"}, "unknown", "the handler sends a request to mail outside of a step"),
        ({"failed": {"message": "no numpy"}}, "unknown", "the handler can't be loaded: no numpy"),
        ({"error": {"message": "KeyError"}}, "unknown", "the handler has failed: KeyError"),
        (
            diverged("it has already done 'charge'. Deploy code that\nfits"),
            "diverged",
            "it has already done 'charge'",
        ),
        (diverged("it has already done 'paid'"), "diverged", "it has already begun 'paid'"),
    ],
)
def test_only_a_handler_that_departs_from_its_journal_has_diverged(outcome, result, reason):
    assert of_outcome(JOB, outcome) == (result, reason)


def test_a_handler_may_return_if_its_job_awaits_nothing():
    assert of_outcome({"steps": [CHARGED]}, {"answer": {}}) == COMPATIBLE
