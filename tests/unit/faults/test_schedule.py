"""Fault schedules are deterministic for a seed and stay within the campaign's limits."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from tests.faults.schedule import (
    ABSENCE,
    AWAY_S,
    CALM_S,
    GAP_S,
    KINDS,
    LONG_CUT_S,
    PARTITION,
    Target,
    harm_of,
    schedule,
)

TARGETS = [
    Target("once", idempotent=False, replicas=3),
    Target("again", idempotent=True, replicas=3),
    Target("auto", idempotent=False, replicas=3, scaled=True),
    Target("pool", idempotent=False, replicas=3, slots=2),
]
SEEDS = st.integers(0, 2**32)


@given(seed=SEEDS)
def test_a_seed_says_it_all(seed: int) -> None:
    assert schedule(seed, 60, TARGETS, harm=2) == schedule(seed, 60, TARGETS, harm=2)
    assert schedule(seed, 60, TARGETS, harm=2) != schedule(seed + 1, 60, TARGETS, harm=2)


@given(seed=SEEDS, harm=st.integers(0, 5))
def test_faults_are_apart_and_within_the_load(seed: int, harm: int) -> None:
    faults = schedule(seed, 100, TARGETS, harm=harm)
    ends = [CALM_S, *(f.at + f.amount * (f.kind in ("outage", "engine")) for f in faults)]
    assert all(fault.at - end >= GAP_S[0] - 0.01 for end, fault in zip(ends, faults, strict=False))
    assert max(fault.at for fault in faults) <= 100 - CALM_S


@given(seed=SEEDS)
def test_each_kind_comes_about_as_often_as_the_others(seed: int) -> None:
    kinds = [fault.kind for fault in schedule(seed, 600, TARGETS, harm=1000)]
    counts = {kind: kinds.count(kind) for kind in KINDS}
    assert max(counts.values()) - min(counts.values()) <= 1
    assert min(counts.values()) > 5


@given(seed=SEEDS, harm=st.integers(0, 5))
def test_no_more_than_allowed_may_cost_a_call(seed: int, harm: int) -> None:
    faults = schedule(seed, 600, TARGETS, harm=harm)
    assert sum(harm_of(fault, TARGETS) for fault in faults) == harm
    assert any(fault.kind == "front" and fault.target == "again" for fault in faults)


@given(seed=SEEDS)
def test_faults_are_what_can_be_done(seed: int) -> None:
    for fault in schedule(seed, 100, TARGETS, harm=5):
        assert 0 <= fault.pick <= 1
        if fault.kind in ("front", "worker", "redeploy", "scale"):
            assert fault.target in ("once", "again", "auto", "pool")
        if fault.kind == "scale":
            assert fault.amount in (1, 2, 3)
            assert fault.target != "auto"
        if fault.kind in ("outage", "engine"):
            assert AWAY_S[0] <= fault.amount <= AWAY_S[1]


@given(seed=SEEDS)
def test_a_node_is_cut_off_for_long_only_if_its_calls_may_be_lost(seed: int) -> None:
    cuts = schedule(seed, 600, TARGETS, kinds=[PARTITION], harm=8)
    longest = [cut.amount for cut in cuts if cut.amount > AWAY_S[1]]
    assert len(longest) <= 2  # each node has one replica of three functions, with four places
    assert all(LONG_CUT_S[0] <= amount <= LONG_CUT_S[1] for amount in longest)


@given(seed=SEEDS)
def test_only_the_kinds_that_are_asked_for_come(seed: int) -> None:
    faults = schedule(seed, 100, TARGETS, kinds=("router", "scale"), harm=0)
    assert {fault.kind for fault in faults} == {"router", "scale"}


@given(seed=SEEDS)
def test_the_process_with_the_jobs_is_away_for_a_minute_if_there_is_time(seed: int) -> None:
    absences = schedule(seed, 1200, TARGETS, kinds=[ABSENCE], harm=0)
    assert 30 < max(absence.amount for absence in absences) <= 60
    assert all(one.amount <= 2 for one in schedule(seed, 20, TARGETS, kinds=[ABSENCE], harm=0))
