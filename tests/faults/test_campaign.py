"""Under load and a schedule of faults, no call is lost, runs twice or gets a wrong result."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.effort import by_tier
from tests.faults import plans
from tests.faults.campaign import Campaign
from tests.faults.ground import Ground
from tests.faults.plans import Plan

#: Seconds of load.
SECONDS, HAMMER_SECONDS = by_tier((10.0, 6.0), release=(30.0, 20.0))


def campaign(
    ground: Ground,
    plan: Callable[[Ground, int], Plan],
    seed: int,
    seconds: float,
    say: Callable[[str], None],
) -> None:
    """Run a campaign and check its verdict. Variables can change its length, see `conftest`."""
    minutes = float(os.environ.get("FUNKER_FAULT_MINUTES") or seconds / 60)
    calls = float(os.environ.get("FUNKER_FAULT_CALLS") or "inf")
    played = Campaign(ground, plan(ground, seed), seed, seconds=minutes * 60, calls=calls, say=say)

    verdict = played.run()

    say(str(verdict))
    assert not verdict.problems, f"FUNKER_FAULT_SEED={seed}: {verdict}"


@pytest.mark.smoke
def test_no_call_is_lost_whatever_fails(
    ground: Ground, seed: int, say: Callable[[str], None]
) -> None:
    campaign(ground, plans.everything, seed, SECONDS, say)


@pytest.mark.release
def test_no_call_runs_twice_however_often_processes_are_killed(
    ground: Ground, seed: int, say: Callable[[str], None]
) -> None:
    campaign(ground, plans.hammer, seed, HAMMER_SECONDS, say)


@pytest.mark.release
def test_no_prefetched_call_runs_twice(
    ground: Ground, seed: int, say: Callable[[str], None]
) -> None:
    campaign(ground, plans.prefetching, seed, HAMMER_SECONDS, say)
