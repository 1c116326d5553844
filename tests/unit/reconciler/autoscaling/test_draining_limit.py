"""Calls that wait for the replacement of a draining replica aren't attributed to `--max`."""

import pytest

from funker.protocol.status import FunctionStatus
from funker.reconciler.autoscaling.recommender import (
    SATURATED_AFTER_S,
    ScaleHistory,
    Stats,
    decide,
)
from funker.spec import ScalePolicy
from funker.telemetry.function_conditions import diagnose_functions

DRAINING = "2 calls wait, because a replica is stopping, and its replacement isn't up yet"


def message(status):
    (condition,) = diagnose_functions({"shop": status})["shop"]
    return condition.message


@pytest.mark.parametrize(
    ("replicas", "counts", "expected"),
    [
        (1, {"busy": 1}, "2 calls wait, because --max is 1"),
        (1, {"busy": 1, "draining": 1}, DRAINING),
        (1, {"leaving": 1, "draining": 1}, DRAINING),
        (2, {"busy": 2, "draining": 1}, DRAINING),
        (1, {"busy": 2, "draining": 1}, "2 calls wait, because --max is 1"),  # already replaced
    ],
)
def test_the_reason_for_waiting_calls(replicas, counts, expected):
    fields = {"wanted": replicas, "running": replicas, "queued": 2, "waiting_s": 9.0, **counts}
    status = FunctionStatus(**fields)
    stats = Stats(
        wanted=replicas,
        ready=status.busy,
        waiting=2,
        inflight=status.busy,
        cores=8,
        awaits_replacement=status.awaits_replacement,
    )
    history = ScaleHistory(since=0)
    for now in range(int(SATURATED_AFTER_S) + 2):
        decision = decide(stats, ScalePolicy(min=1, max=replicas), history, now)
    assert ("--max" in decision.saturated) == ("--max" in expected)
    scaling = {"max": replicas, "limit": decision.limit}
    assert message(FunctionStatus(**fields, scaling=scaling)) == expected


def test_a_function_with_a_fixed_count_has_the_same_reason():
    status = FunctionStatus(wanted=1, running=1, queued=2, waiting_s=9.0, leaving=1, draining=1)
    assert message(status) == DRAINING
