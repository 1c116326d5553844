"""Call rate and duration estimates, compared with reference formulas over all events."""

from __future__ import annotations

from itertools import accumulate
from math import exp, floor

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.router.core.state.demand import (
    EWMA_TIME_CONSTANT_S,
    MAX_DEPARTURES,
    PANIC_WINDOW_S,
    RECYCLE_MAX_S,
    STABLE_WINDOW_S,
    DemandMeter,
    Ewma,
    Rate,
)

#: Seconds between events: bursts, steady calls, and long silences.
GAPS = st.lists(st.sampled_from([0.0, 0.01, 0.3, 1.0, 1.7, 7.2, 65.0, 1000.0]), max_size=60)
START = 1000.25
VALUES = st.floats(0.001, 1000)


def event_times(gaps: list[float], since: float = START) -> list[float]:
    return [since + at for at in accumulate(gaps)]


# λ


@given(GAPS, st.sampled_from([0.0, 0.5, 3.9, 59.5, 61.0]), st.integers(1, STABLE_WINDOW_S))
def test_a_rate_is_the_share_of_each_second_that_is_within_the_window(
    gaps: list[float], later: float, window: int
) -> None:
    since = START - 2 * STABLE_WINDOW_S
    rate = Rate(since)
    arrivals = event_times(gaps)
    for at in arrivals:
        rate.record(at)
    now = (arrivals[-1] if arrivals else START) + later
    second = floor(now)
    in_full_seconds = sum(second - window < floor(at) for at in arrivals)
    in_oldest_second = sum(floor(at) == second - window for at in arrivals) * (second + 1 - now)
    assert rate.over(window, now) == pytest.approx((in_full_seconds + in_oldest_second) / window)


@given(GAPS, st.sampled_from([STABLE_WINDOW_S, PANIC_WINDOW_S]))
def test_a_rate_is_off_by_at_most_a_second_of_calls(gaps: list[float], window: int) -> None:
    rate = Rate(START - 2 * STABLE_WINDOW_S)
    arrivals = event_times(gaps)
    for at in arrivals:
        rate.record(at)
    now = arrivals[-1] if arrivals else START
    inside = sum(at > now - window for at in arrivals)
    at_the_edge = sum(abs(at - (now - window)) <= 1 for at in arrivals)
    assert abs(rate.over(window, now) * window - inside) <= at_the_edge + 1e-9


def test_a_steady_load_has_its_rate_in_both_windows_at_any_moment() -> None:
    rate = Rate(0.0)
    for n in range(2000):  # 20 a second
        rate.record(n / 20)
    for now in (99.95, 99.99, 100.0):
        assert rate.over(STABLE_WINDOW_S, now) == pytest.approx(20, abs=0.2)
        assert rate.over(PANIC_WINDOW_S, now) == pytest.approx(20, abs=0.4)


def test_a_burst_soon_enters_and_leaves_the_fast_window() -> None:
    rate = Rate(0.0)
    for _ in range(60):
        rate.record(100.5)
    assert rate.over(PANIC_WINDOW_S, 100.5) == 10
    assert rate.over(STABLE_WINDOW_S, 100.5) == 1
    assert rate.over(PANIC_WINDOW_S, 107.5) == 0
    assert rate.over(STABLE_WINDOW_S, 107.5) == 1
    assert rate.over(STABLE_WINDOW_S, 161.5) == 0


def test_the_rate_after_a_router_s_start_is_averaged_over_its_uptime() -> None:
    rate = Rate(1000.0)
    for n in range(300):  # 30 a second, for 10 s
        rate.record(1000 + n / 30)
    assert rate.over(STABLE_WINDOW_S, 1010.0) == pytest.approx(30)


def test_the_first_call_after_a_router_s_start_does_not_cause_a_rate_spike() -> None:
    rate = Rate(1000.0)
    rate.record(1000.1)
    assert (
        rate.over(STABLE_WINDOW_S, 1000.1)
        == rate.over(PANIC_WINDOW_S, 1000.1)
        == pytest.approx(1 / 6)
    )


# S and R


@given(st.lists(st.tuples(VALUES, st.sampled_from([0.0, 0.5, 40.0, 4000.0])), min_size=1))
def test_a_mean_weighs_each_sample_by_its_age(samples: list[tuple[float, float]]) -> None:
    mean, times = Ewma(), event_times([gap for _, gap in samples])
    for (value, _), at in zip(samples, times, strict=True):
        mean.add(value, at)
    weights = [exp((at - times[-1]) / EWMA_TIME_CONSTANT_S) for at in times]
    expected = sum(w * v for w, (v, _) in zip(weights, samples, strict=True)) / sum(weights)
    assert mean.value == pytest.approx(expected)
    values = [value for value, _ in samples]
    assert min(values) * 0.999 <= mean.value <= max(values) * 1.001


def test_a_mean_without_samples_is_none_and_old_samples_still_count() -> None:
    mean = Ewma()
    assert mean.value is None
    mean.add(3.0, 5.0)
    assert mean.value == 3.0
    mean.add(1.0, 1e9)
    assert mean.value == 1.0


def test_the_recycle_time_is_measured_per_task_slot() -> None:
    demand = DemandMeter(0.0)
    demand.departed("add.1.aaa", 10.0)
    demand.departed("add.2.bbb", 10.2)
    demand.joined("add.2.ccc", 10.9)
    assert demand.recycle.value == pytest.approx(0.7)
    demand.joined("add.1.ddd", 10.9)
    assert demand.recycle.value == pytest.approx(0.8)


def test_a_replica_with_a_new_slot_replaces_no_other() -> None:
    demand = DemandMeter(0.0)
    demand.departed("add.1.aaa", 10.0)
    demand.joined("add.2.bbb", 10.1)
    assert demand.recycle.value is None


def test_replicas_without_task_slots_are_matched_with_replacements_in_fifo_order() -> None:
    demand = DemandMeter(0.0)
    demand.departed("host1", 10.0)
    demand.departed("host2", 11.0)
    demand.joined("host3", 12.0)
    assert demand.recycle.value == pytest.approx(2.0)


def test_a_much_later_replica_is_no_replacement() -> None:
    demand = DemandMeter(0.0)
    demand.departed("add.1.aaa", 10.0)
    demand.joined("add.1.bbb", 10.1 + RECYCLE_MAX_S)
    assert demand.recycle.value is None
    demand.departed("add.1.bbb", 50.0)
    demand.joined("add.1.ccc", 50.5)
    assert demand.recycle.value == pytest.approx(0.5)


def test_departures_are_bounded_in_number_and_time() -> None:
    demand = DemandMeter(0.0)
    for n in range(MAX_DEPARTURES + 10):
        demand.departed(f"add.{n}.aaa", 10.0)
    assert len(demand._departures) == len(demand._departures_by_slot) == MAX_DEPARTURES
    demand.departed("add.1.aaa", 100.0)
    assert len(demand._departures) == len(demand._departures_by_slot) == 1


@given(
    st.lists(
        st.tuples(
            st.booleans(), st.sampled_from(["f.1.x", "f.2.y", "z"]), st.floats(0, RECYCLE_MAX_S)
        )
    )
)
def test_recycle_times_stay_within_those_of_a_fifo_model_of_each_task_slot(
    steps: list[tuple[bool, str, float]],
) -> None:
    demand, now = DemandMeter(0.0), 0.0
    departures_by_slot: dict[str, list[float]] = {}
    times: list[float] = []
    for is_departure, name, gap in steps:
        now += gap
        departures = departures_by_slot.setdefault(name.rpartition(".")[0], [])
        departures[:] = [at for at in departures if at >= now - RECYCLE_MAX_S]
        if is_departure:
            departures.append(now)
            demand.departed(name, now)
        else:
            if departures:
                times.append(now - departures.pop(0))
            demand.joined(name, now)
    value = demand.recycle.value
    assert (value is None) == (not times)
    if value is not None:
        assert min(times) - 1e-9 <= value <= max(times) + 1e-9


def test_a_call_without_usage_counts_with_its_service_time_and_no_cpu_time() -> None:
    meter = DemandMeter(START)
    assert (meter.uncontended.value, meter.cpu_share) == (None, 0.0)
    meter.served(0.01, {"cpu_us": 2000, "uncontended_us": 2000}, START)
    assert (meter.service.value, meter.uncontended.value, meter.cpu_share) == (0.01, 0.002, 1.0)
    meter.served(0.006, {}, START)
    assert (meter.uncontended.value, meter.cpu_share) == pytest.approx((0.004, 0.25))
