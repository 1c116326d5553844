"""Fault schedules are deterministic for a seed and stay within the campaign's limits."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.faults.kinds import JOBS_OUTAGE, PARTITION, REPLICA, WORKER
from tests.faults.schedule import (
    DOWNTIME_S,
    GAP_S,
    KINDS,
    LONG_PARTITION_S,
    QUIET_S,
    PlannedFault,
    Target,
    calls_at_risk,
    schedule,
)

TARGETS = [
    Target("once", idempotent=False, replicas=3),
    Target("again", idempotent=True, replicas=3),
    Target("auto", idempotent=False, replicas=3, scaled=True),
    Target("pool", idempotent=False, replicas=3, isolation="process", slots=2),
]
SEEDS = st.integers(0, 2**32)


@given(seed=SEEDS)
def test_the_seed_determines_the_schedule(seed: int) -> None:
    assert schedule(seed, 60, TARGETS, loss_budget=2) == schedule(seed, 60, TARGETS, loss_budget=2)
    assert schedule(seed, 60, TARGETS, loss_budget=2) != schedule(
        seed + 1, 60, TARGETS, loss_budget=2
    )


@given(seed=SEEDS, loss_budget=st.integers(0, 5))
def test_faults_do_not_overlap_and_end_before_the_load(seed: int, loss_budget: int) -> None:
    faults = schedule(seed, 100, TARGETS, loss_budget=loss_budget)
    ends = [QUIET_S, *(f.at + f.amount * (f.kind in ("router outage", "engine")) for f in faults)]
    assert all(fault.at - end >= GAP_S[0] - 0.01 for end, fault in zip(ends, faults, strict=False))
    assert max(fault.at for fault in faults) <= 100 - QUIET_S


@given(seed=SEEDS)
def test_all_kinds_of_faults_are_equally_frequent(seed: int) -> None:
    kinds = [fault.kind for fault in schedule(seed, 600, TARGETS, loss_budget=1000)]
    counts = {kind: kinds.count(kind) for kind in KINDS}
    assert max(counts.values()) - min(counts.values()) <= 1
    assert min(counts.values()) > 5


@given(seed=SEEDS, loss_budget=st.integers(0, 5))
def test_the_faults_put_exactly_the_loss_budget_at_risk(seed: int, loss_budget: int) -> None:
    faults = schedule(seed, 600, TARGETS, loss_budget=loss_budget)
    assert sum(calls_at_risk(fault, TARGETS) for fault in faults) == loss_budget
    assert any(fault.kind == "replica" and fault.target == "again" for fault in faults)


@given(seed=SEEDS)
def test_each_fault_has_a_valid_target_and_amount(seed: int) -> None:
    for fault in schedule(seed, 100, TARGETS, loss_budget=5):
        assert 0 <= fault.pick <= 1
        if fault.kind in ("replica", "worker", "redeploy", "scale"):
            assert fault.target in ("once", "again", "auto", "pool")
        if fault.kind == "scale":
            assert fault.amount in (1, 2, 3)
            assert fault.target != "auto"
        if fault.kind in ("router outage", "engine"):
            assert DOWNTIME_S[0] <= fault.amount <= DOWNTIME_S[1]


@given(seed=SEEDS)
def test_long_partitions_stay_within_the_loss_budget(seed: int) -> None:
    partitions = schedule(seed, 600, TARGETS, kinds=[PARTITION], loss_budget=8)
    longest = [partition.amount for partition in partitions if partition.amount > DOWNTIME_S[1]]
    assert len(longest) <= 2  # each node has one replica of three functions, with four slots
    assert all(LONG_PARTITION_S[0] <= amount <= LONG_PARTITION_S[1] for amount in longest)


@given(seed=SEEDS)
def test_only_the_requested_kinds_are_scheduled(seed: int) -> None:
    faults = schedule(seed, 100, TARGETS, kinds=("router", "scale"), loss_budget=0)
    assert {fault.kind for fault in faults} == {"router", "scale"}


@given(seed=SEEDS)
def test_a_job_service_outage_lasts_up_to_a_minute_and_a_tenth_of_the_campaign(seed: int) -> None:
    outages = schedule(seed, 1200, TARGETS, kinds=[JOBS_OUTAGE], loss_budget=0)
    assert 30 < max(outage.amount for outage in outages) <= 60
    assert all(
        one.amount <= 2 for one in schedule(seed, 20, TARGETS, kinds=[JOBS_OUTAGE], loss_budget=0)
    )


@pytest.mark.parametrize(
    ("fields", "replica_costs", "worker_costs"),
    [
        ({}, 1, 1),
        ({"isolation": "none"}, 17, 1),
        ({"isolation": "none", "callers": 6}, 6, 1),
        ({"isolation": "process", "slots": 4, "callers": 2}, 4, 4),
        ({"isolation": "process", "slots": 4, "gateway_processes": 1}, 72, 4),
    ],
)
def test_what_a_kill_may_cost_follows_from_the_function_s_settings_and_callers(
    fields, replica_costs, worker_costs
) -> None:
    targets = [Target("add", idempotent=False, replicas=1, **fields)]
    costs = [calls_at_risk(PlannedFault(0.0, kind, "add"), targets) for kind in (REPLICA, WORKER)]
    assert costs == [replica_costs, worker_costs]
