"""Whether a crash of the shared process is attributed to the process or to a call."""

from __future__ import annotations

import math

import pytest

from funker_runtime.isolation.crash_attribution import (
    ATTRIBUTION_WINDOW_S,
    COOLDOWN_S,
    MAX_DRAIN_S,
    CrashAttribution,
)


def after_crashes_in_calls(*uptimes_s: float) -> CrashAttribution:
    """Let processes crash during calls. The next process is ready at 100 s."""
    crashes = CrashAttribution()
    for uptime_s in uptimes_s:
        crashes.on_loaded(0.0)
        assert crashes.on_crash(uptime_s, has_calls=True) == 0
    crashes.on_loaded(100.0)
    return crashes


@pytest.mark.parametrize(("since_call_s", "count"), [(0.1, 0), (ATTRIBUTION_WINDOW_S, 1)])
def test_a_crash_between_calls_counts_unless_a_call_has_just_ended(
    since_call_s: float, count: int
) -> None:
    crashes = after_crashes_in_calls()
    crashes.on_call_ended(101.0, 102.0)
    assert crashes.on_crash(102.0 + since_call_s, has_calls=False) == count


@pytest.mark.parametrize("uptimes_s", [(), (5.0,), (5.0, 9.0), (5.0, 9.0, 5.0)])
def test_crashes_at_different_uptimes_pause_nothing(uptimes_s: tuple[float, ...]) -> None:
    assert after_crashes_in_calls(*uptimes_s).pause_from == math.inf


def test_a_crash_in_the_pause_makes_all_crashes_at_that_uptime_count() -> None:
    crashes = after_crashes_in_calls(5.0, 5.2)
    assert 100.0 < crashes.pause_from < 105.0 - ATTRIBUTION_WINDOW_S
    assert 105.2 < crashes.pause_until < 107.0
    assert crashes.on_crash(105.1, has_calls=False) == 3
    crashes.on_loaded(200.0)
    assert crashes.pause_from == math.inf
    assert crashes.on_crash(205.0, has_calls=True) == 1
    crashes.on_loaded(300.0)
    assert crashes.on_crash(301.0, has_calls=True) == 0


def test_the_pause_leaves_running_calls_a_limited_time_to_end() -> None:
    crashes = after_crashes_in_calls(60.0, 60.0)
    without_calls = crashes.pause_from
    crashes.on_call_ended(0.0, 50.0)
    crashes.on_loaded(100.0)
    assert crashes.pause_from == without_calls - MAX_DRAIN_S


def test_after_a_survived_pause_bad_input_causes_no_other_for_a_while() -> None:
    crashes = after_crashes_in_calls(5.0, 5.0)
    crashes.on_survived(106.0)
    for loaded_at in (110.0, 120.0, 130.0):
        crashes.on_loaded(loaded_at)
        assert crashes.pause_from == math.inf
        assert crashes.on_crash(loaded_at + 5.0, has_calls=True) == 0
    crashes.on_loaded(106.0 + COOLDOWN_S)
    assert crashes.pause_from < math.inf
