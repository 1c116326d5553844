"""Under load and a schedule of faults, no call is lost, runs twice or gets a wrong result."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.faults import plans
from tests.faults.campaign import Campaign
from tests.faults.harness import Harness
from tests.faults.plans import Plan

#: Seconds of load: for the first two faults, and for each kind of fault with the default seed.
SMOKE_SECONDS, ALL_KINDS_SECONDS = 10.0, 40.0
#: Seconds of load in which a replica, a worker and the router are killed with the default seed.
STRESS_SECONDS = 16.0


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
def test_no_call_is_lost_in_a_short_campaign(
    local: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(local, plans.all_faults, seed, SMOKE_SECONDS, log)


def test_no_call_is_lost_under_all_kinds_of_faults(
    harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(harness, plans.all_faults, seed, ALL_KINDS_SECONDS, log)


@pytest.mark.promise("at-most-once")
def test_no_call_runs_twice_however_often_processes_are_killed(
    harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(harness, plans.stress, seed, STRESS_SECONDS, log)


def test_no_prefetched_call_runs_twice(
    local: Harness, seed: int, log: Callable[[str], None]
) -> None:
    campaign(local, plans.prefetching, seed, STRESS_SECONDS, log)
