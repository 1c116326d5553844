"""When a canary is promoted or aborted."""

from __future__ import annotations

import json
import random
from dataclasses import replace

import pytest

from funker.backends.models import DeployedFunction
from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.rollout.judge import Observation, judge
from funker.spec import FunctionSpec
from funker.spec.canary import CANARY_TIMEOUT_S, PROMOTION_CALLS, as_canary
from funker.spec.labels import write_policies
from funker.spec.rollout import RolloutRecord
from tests.effort import combinations
from tests.unit.version_history import History

ADD = FunctionSpec(name="add", image="sha256:1")


def observed(spec):
    return DeployedFunction(spec=spec, labels=spec.labels, wanted=1, running=1)


FUNCTION, CANARY, OTHER_CANARY = (
    observed(spec) for spec in (ADD, as_canary(ADD, 0.1, at=1), as_canary(ADD, 0.1, at=2))
)


def judged(record, new, old, now=0.0, kind="faults", **fields):
    """Return the next record, given the router's counts of all calls and of those of one `kind`."""
    seen = {
        "function": FUNCTION,
        "status": FunctionStatus(calls=old[0], **{kind: old[1]}),
        "canary": CANARY,
        "canary_status": FunctionStatus(calls=new[0], **{kind: new[1]}),
    }
    return judge(record, Observation(name="add", **seen | fields), now, of_canary=True)


def started():
    return judged(None, (0, 0), (0, 0))


@pytest.mark.parametrize(
    ("new", "old", "phase"),
    [
        ((3, 2), (100, 0), "watching"),
        ((3, 3), (100, 0), "aborting"),
        ((40, 3), (100, 0), "aborting"),
        ((40, 3), (100, 1), "watching"),  # perhaps by chance
        ((40, 12), (100, 1), "aborting"),
        ((PROMOTION_CALLS, 6), (450, 45), "promoting"),  # both versions fail one call in ten
        ((20, 20), (100, 55), "aborting"),  # can't fail twice as often, but never works
        (
            (PROMOTION_CALLS, 25),
            (5, 0),
            "watching",
        ),  # too few calls to compare with, so no release either
        ((PROMOTION_CALLS, 30), (6, 1), "watching"),  # over twice the rate, but of few calls
        ((40, 3), (10, 5), "watching"),  # the present version fails as well
        ((PROMOTION_CALLS, 2), (0, 0), "promoting"),
        ((PROMOTION_CALLS, 3), (100, 50), "promoting"),
        ((PROMOTION_CALLS, 45), (200, 120), "watching"),  # less than twice the rate, but above it
        ((200, 180), (200, 120), "aborting"),
        ((PROMOTION_CALLS - 1, 0), (0, 0), "watching"),
    ],
)
def test_a_canary_is_promoted_or_aborted_by_its_errors_compared_with_the_current_version(
    new, old, phase
):
    record = judged(None, (7, 7), (900, 300))
    assert record.phase == "watching", "earlier calls don't count"
    record = judged(record, (7 + new[0], 7 + new[1]), (900 + old[0], 300 + old[1]))
    assert record.phase == phase
    if phase != "watching":
        assert judged(record, (999, 999), (999, 300)) == record, "a decision is final"


@pytest.mark.parametrize(
    ("new", "old", "phase"),
    [
        ((20, 20), (20, 0), "aborting"),
        ((19, 19), (900, 0), "watching"),  # perhaps one visitor's requests
        ((100, 30), (100, 0), "aborting"),
        ((50, 50), (100, 60), "aborting"),  # scanners get 404 from both versions
        ((50, 50), (0, 0), "watching"),
        ((50, 50), (2, 0), "watching"),
        ((50, 10), (50, 2), "watching"),  # perhaps by chance
        ((50, 50), (50, 50), "promoting"),
        ((50, 18), (50, 15), "promoting"),
        ((50, 2), (0, 0), "promoting"),
        ((50, 0), (50, 50), "promoting"),
    ],
)
def test_a_canary_is_judged_by_its_share_of_4xx_responses_too(new, old, phase):
    record = judged(started(), new, old, kind="client_errors")
    assert record.phase == phase
    comparison = "{1} of {0} calls got a 4xx status, {3} of {2} in the current version"
    assert (comparison.format(*new, *old) in record.reason) == (phase != "watching" and new[1] > 0)
    if phase == "watching":
        assert judged(record, new, old, CANARY_TIMEOUT_S, "client_errors").phase == "aborting"


@pytest.mark.parametrize(
    ("new", "old", "phase"),
    [
        ((80, 80), (80, 0), "aborting"),
        ((100, 50), (100, 0), "aborting"),  # one of two pages hangs
        ((100, 50), (2, 0), "watching"),
        ((80, 80), (80, 80), "watching"),  # no call has shown that it works
        ((100, 50), (100, 50), "promoting"),  # clients of both versions end long polls
        ((52, 2), (100, 0), "promoting"),
    ],
)
def test_a_canary_is_judged_by_its_share_of_calls_without_a_response(new, old, phase):
    record = judged(started(), new, old, kind="unanswered")
    comparison = "{1} of {0} calls got no response, {3} of {2} in the current version"
    assert (record.phase, comparison.format(*new, *old) in record.reason) == (
        phase,
        phase != "watching",
    )


@pytest.mark.parametrize(("old_failures", "phase"), [(0, "aborting"), (20, "promoting")])
def test_a_call_in_which_a_step_has_failed_counts_as_failed(old_failures, phase):
    record = judged(started(), (50, 20), (50, old_failures), kind="step_failures")
    assert (record.phase, record.reason.startswith("20 of 50 calls failed")) == (phase, True)


def test_calls_from_before_an_upgrade_do_not_vouch_for_the_share_of_4xx_responses():
    stored = json.loads(json.dumps(judged(started(), (49, 0), (0, 0)).to_json()))
    del stored["new_4xx"], stored["old_4xx"], stored["new_unanswered"], stored["old_unanswered"]
    record = judged(RolloutRecord.from_json(stored), (50, 0), (0, 0))
    assert (record.phase, judged(record, (100, 0), (0, 0)).phase) == ("watching", "promoting")


@pytest.mark.parametrize(
    ("kind", "share", "failure_rate"),
    combinations(["faults", "client_errors", "unanswered"], [0.1, 0.5, 0.9], [0.05, 0.2, 0.5]),
)
def test_an_equally_good_version_is_promoted(share, failure_rate, kind):
    at_least = 38 if kind == "faults" else 50
    rng = random.Random(1)

    def decision():
        record, new, old = None, [0, 0], [0, 0]
        while (record := judged(record, new, old, kind=kind)).phase == "watching":
            version = new if rng.random() < share else old
            version[0] += 1
            version[1] += rng.random() < failure_rate
        return record.phase

    assert sum(decision() == "promoting" for _ in range(50)) >= at_least


@pytest.mark.parametrize(
    ("new", "old", "reason"),
    [
        ((PROMOTION_CALLS, 25), (5, 0), "25 of 50 calls failed, 0 of 5 in the current version"),
        ((4, 0), (9, 0), "it had only 4 calls in 10 minutes"),
    ],
)
def test_an_undecided_canary_is_aborted_at_its_deadline(new, old, reason):
    assert judged(started(), new, old, CANARY_TIMEOUT_S - 1).phase == "watching"
    record = judged(started(), new, old, CANARY_TIMEOUT_S)
    assert (record.phase, record.reason) == ("aborting", reason)


def test_a_canary_in_a_crash_loop_is_aborted_without_any_call():
    loop = CrashLoop(crashes=3, how="exited with status 1", uptime_s=5)
    record = judged(None, (0, 0), (0, 0), canary_status=FunctionStatus(crash_loop=loop))
    assert (record.phase, record.reason) == ("aborting", f"crash loop: {loop}")


@pytest.mark.parametrize(("calls", "epoch"), [(5, ""), (31, "new")])
def test_the_counts_continue_after_the_router_has_restarted(calls, epoch):
    record = judged(started(), (30, 2), (900, 60))
    record = judged(record, (calls, 0), (0, 0), router_epoch=epoch)
    assert (record.new.calls, record.new.errors) == (30 + calls, 2)


def test_the_counts_and_the_deadline_continue_after_the_reconciler_has_restarted():
    stored = json.dumps(judged(started(), (30, 0), (0, 0)).to_json())
    record = judged(RolloutRecord.from_json(json.loads(stored)), (49, 0), (0, 0), 300)
    assert (record.phase, record.new.calls, record.deadline) == ("watching", 49, CANARY_TIMEOUT_S)


def test_another_canary_is_judged_anew():
    record = judged(started(), (30, 2), (0, 0))
    for new in ((6, 1), (45, 1)):
        record = judged(record, new, (0, 0), canary=OTHER_CANARY)
        assert record.phase == "watching"
    record = judged(record, (56, 1), (0, 0), canary=OTHER_CANARY)
    assert (record.phase, record.reason) == ("promoting", "0 of 50 calls failed")


@pytest.mark.parametrize("canary", [None, observed(as_canary(ADD, 0.0))])
def test_a_canary_without_traffic_is_withdrawn_and_gets_no_new_record(canary):
    record = judged(started(), (0, 0), (0, 0), canary=canary)
    assert (record.phase, record.outcome) == ("ended", "withdrawn")
    assert judged(None, (0, 0), (0, 0), canary=canary) is None


def test_the_canary_of_a_removed_function_is_removed():
    record = judged(started(), (PROMOTION_CALLS, 0), (0, 0), function=None)
    assert (record.phase, record.outcome) == ("removing", "withdrawn")


def test_a_canary_needs_fifty_calls_within_ten_minutes():
    assert [judged(started(), (n, 0), (0, 0)).phase for n in (49, 50)] == ["watching", "promoting"]
    assert started().deadline == 600


def test_the_counts_of_both_versions_are_reset_once_by_a_new_router():
    record = judged(started(), (10, 0), (100, 0))
    for _ in range(2):
        record = judged(record, (11, 0), (101, 0), router_epoch="new")
    assert (record.new.calls, record.old.calls) == (21, 201)


def test_an_outcome_stays_when_its_canary_is_gone():
    promoted = started().end("promoted")
    assert judged(promoted, (0, 0), (0, 0), canary=None) == promoted


def test_a_canary_that_is_still_there_after_its_record_has_ended_gets_the_next_record():
    public = observed(as_canary(ADD, 0.1, at=1))
    public = replace(public, labels={**public.labels, **write_policies(ADD.changed(public=True))})
    ended = replace(started().end("withdrawn"), revision=4)
    record = judged(ended, (0, 0), (0, 0), canary=public, function=History().seen())
    assert (record.is_canary, record.phase, record.revision) == (True, "watching", 4)
    assert (record.access.public, record.previous) == (True, 1)
