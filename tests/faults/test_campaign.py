"""Under load and a schedule of faults, no call is lost, runs twice or gets a wrong result."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.effort import by_tier
from tests.faults import plans
from tests.faults.campaign import Campaign
from tests.faults.harness import Harness
from tests.faults.plans import Plan

#: Seconds of load.
SECONDS, STRESS_SECONDS = by_tier((10.0, 6.0), release=(30.0, 20.0))


def campaign(
    harness: Harness,
    plan: Callable[[Harness, int], Plan],
    seed: int,
    seconds: float,
    log: Callable[[str], None],
) -> None:
    """Run a campaign and check its verdict. Variables can change its length, see `conftest`."""
    minutes = float(os.environ.get("FUNKER_FAULT_MINUTES") or seconds / 60)
    calls = float(os.environ.get("FUNKER_FAULT_CALLS") or "inf")
    run = Campaign(harness, plan(harness, seed), seed, seconds=minutes * 60, calls=calls, log=log)

    verdict = run.run()

    log(str(verdict))
    assert not verdict.violations, f"FUNKER_FAULT_SEED={seed}: {verdict}"


@pytest.mark.smoke
def test_no_call_is_lost_under_all_kinds_of_faults(
    harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(harness, plans.all_faults, seed, SECONDS, log)


@pytest.mark.release
def test_no_call_runs_twice_however_often_processes_are_killed(
    harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(harness, plans.stress, seed, STRESS_SECONDS, log)


@pytest.mark.release
def test_no_prefetched_call_runs_twice(
    harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(harness, plans.prefetching, seed, STRESS_SECONDS, log)
