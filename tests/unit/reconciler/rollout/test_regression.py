"""When a new version's error rate is reported as a regression."""

from __future__ import annotations

import pytest

from funker.reconciler.rollout.regression import Regression

Counts = tuple[int, int]


def test_a_regression_is_reported() -> None:
    regression = Regression()
    regression.update("1", 0, 0)
    regression.update("1", 100, 1)
    assert regression.problem == ""
    regression.update("2", 100, 1)
    regression.update("2", 110, 3)
    assert regression.problem == ""
    regression.update("2", 110, 5)
    assert regression.problem == "its new version fails more often: 4 of 10 calls, 1 of 100 before"
    regression.update("3", 110, 5)
    assert regression.problem == ""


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
    regression = Regression()
    regression.update("1", 0, 0)
    regression.update("1", *before)
    regression.update("2", *before)
    regression.update("2", before[0] + now[0], before[1] + now[1])
    assert bool(regression.problem) is is_worse
