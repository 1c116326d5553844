"""When a canary is promoted or aborted, and when a regression is reported."""

from __future__ import annotations

import random

import pytest

from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.commands import AbortCanary, PromoteCanary
from funker.reconciler.rollout.canary_decision import CANARY_TIMEOUT_S, PROMOTION_CALLS, Canaries
from funker.reconciler.rollout.regression import Regression

Counts = tuple[int, int]


def heard(
    canaries: Canaries, new: Counts, old: Counts, now: float = 0.0, label: str = "a"
) -> list[object]:
    """Feed the counts of calls and errors of both versions, as from a router."""
    status = {
        name: FunctionStatus(calls=calls, faults=errors)
        for name, (calls, errors) in {"add--next": new, "add": old}.items()
    }
    return list(canaries.evaluate({"add--next": label}, status, now))


@pytest.mark.parametrize(
    ("new", "old", "then"),
    [
        ((3, 2), (100, 0), None),
        ((3, 3), (100, 0), AbortCanary),
        ((40, 3), (100, 0), AbortCanary),
        ((40, 3), (100, 1), None),  # perhaps by chance
        ((40, 12), (100, 1), AbortCanary),
        ((PROMOTION_CALLS, 6), (450, 45), PromoteCanary),  # both versions fail one call in ten
        ((20, 20), (100, 55), AbortCanary),  # can't fail twice as often, but never works
        (
            (PROMOTION_CALLS, 25),
            (5, 0),
            None,
        ),  # too few calls to compare with, so no release either
        ((40, 3), (10, 5), None),  # the present version fails as well
        ((PROMOTION_CALLS, 2), (0, 0), PromoteCanary),
        ((PROMOTION_CALLS, 3), (100, 50), PromoteCanary),
        ((PROMOTION_CALLS - 1, 0), (0, 0), None),
    ],
)
def test_few_calls_decide(new: Counts, old: Counts, then: type[object] | None) -> None:
    canaries = Canaries()
    assert heard(canaries, (7, 7), (900, 300)) == [], "what was before doesn't count"
    commands = heard(canaries, (7 + new[0], 7 + new[1]), (900 + old[0], 300 + old[1]))
    assert [type(command) for command in commands] == ([then] if then else [])
    assert canaries.is_evaluating is (then is None)
    assert heard(canaries, (999, 999), (999, 300)) == [] or then is None, "it is said once"


@pytest.mark.parametrize("share", [0.1, 0.5, 0.9])
@pytest.mark.parametrize("failure_rate", [0.05, 0.2, 0.5])
def test_an_equally_good_version_is_released(share: float, failure_rate: float) -> None:
    chance = random.Random(1)

    def decision() -> object:
        canaries, new, old = Canaries(), [0, 0], [0, 0]
        while not (commands := heard(canaries, (new[0], new[1]), (old[0], old[1]))):
            version = new if chance.random() < share else old
            version[0] += 1
            version[1] += chance.random() < failure_rate
        return commands[0]

    assert sum(isinstance(decision(), PromoteCanary) for _ in range(50)) >= 38


def test_a_failing_canary_without_a_comparison_is_withdrawn_in_the_end() -> None:
    canaries = Canaries()
    heard(canaries, (0, 0), (0, 0))
    assert heard(canaries, (PROMOTION_CALLS, 25), (5, 0), now=CANARY_TIMEOUT_S) == [
        AbortCanary("add", "25 of 50 calls failed, 0 of 5 in the current version")
    ]


def test_a_canary_without_calls_is_withdrawn() -> None:
    canaries = Canaries()
    assert heard(canaries, (0, 0), (0, 0)) == []
    (command,) = heard(canaries, (4, 0), (9, 0), now=CANARY_TIMEOUT_S)
    assert command == AbortCanary("add", "it had only 4 calls in 10 minutes")


def test_a_decision_that_failed_is_made_again() -> None:
    canaries = Canaries()
    heard(canaries, (0, 0), (0, 0))
    assert heard(canaries, (3, 3), (0, 0)) == [
        AbortCanary("add", "3 of 3 calls failed, 0 of 0 in the current version")
    ]
    assert heard(canaries, (3, 3), (0, 0)) == []
    canaries.reevaluate("add")
    assert canaries.is_evaluating
    assert len(heard(canaries, (4, 4), (0, 0))) == 1


def test_another_version_is_judged_anew_and_a_new_router_counts_from_0() -> None:
    canaries = Canaries()
    heard(canaries, (0, 0), (0, 0))
    heard(canaries, (30, 2), (0, 0))
    assert heard(canaries, (5, 0), (0, 0)) == [], "35 calls, 2 errors"
    assert heard(canaries, (6, 1), (0, 0), label="b") == []
    assert heard(canaries, (45, 1), (0, 0), label="b") == []
    (command,) = heard(canaries, (56, 1), (0, 0), label="b")
    assert command == PromoteCanary("add", "0 of 50 calls failed")
    assert canaries.evaluate({}, {}, 0.0) == []
    assert not canaries.is_evaluating


def test_a_regression_is_reported() -> None:
    one = Regression()
    one.update("1", 0, 0)
    one.update("1", 100, 1)
    assert one.problem == ""
    one.update("2", 100, 1)
    one.update("2", 110, 3)
    assert one.problem == ""
    one.update("2", 110, 5)
    assert one.problem == "its new version fails more often: 4 of 10 calls, 1 of 100 before"
    one.update("3", 110, 5)
    assert one.problem == ""


@pytest.mark.parametrize(
    ("before", "now", "is_worse"),
    [
        ((100, 0), (3, 2), False),
        ((100, 0), (3, 3), True),
        ((20, 1), (10, 4), False),  # perhaps by chance
        ((20, 1), (10, 6), True),
        ((19, 0), (10, 10), False),  # too few calls to compare with
        ((100, 0), (100, 3), False),
        ((100, 0), (1000, 30), True),
        ((300, 3), (300, 7), False),
        ((100, 40), (10, 5), False),  # the version before failed as well
        ((100, 20), (8, 8), False),
        ((100, 20), (9, 9), True),
    ],
)
def test_a_version_is_worse_if_it_certainly_fails_more_than_twice_as_often(
    before: Counts, now: Counts, is_worse: bool
) -> None:
    one = Regression()
    one.update("1", 0, 0)
    one.update("1", *before)
    one.update("2", *before)
    one.update("2", before[0] + now[0], before[1] + now[1])
    assert bool(one.problem) is is_worse


def test_a_canary_in_a_crash_loop_is_withdrawn_without_any_call() -> None:
    loop = CrashLoop(crashes=3, how="exited with status 1", uptime_s=5)
    decided = Canaries().evaluate(
        {"add--next": "a"}, {"add--next": FunctionStatus(crash_loop=loop)}, 0
    )
    assert decided == [AbortCanary("add", f"crash loop: {loop}")]
