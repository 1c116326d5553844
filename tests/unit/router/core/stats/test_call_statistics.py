"""Call statistics over a sliding window of recent minutes."""

from __future__ import annotations

import random

import pytest

from funker.protocol.call_record import CallRecord
from funker.protocol.status import RecentCalls
from funker.router.core.stats.call_statistics import Totals
from funker.telemetry.rollups import RECENT_MINUTES


def add(totals: Totals, run_ms: int, error: str = "") -> None:
    outcome = "function_error" if error else "ok"
    totals.add(CallRecord("a", "add", outcome, run_ms=run_ms, message=error))


def end_minute(totals: Totals, minute: int) -> None:
    assert sum(counted.calls for counted in totals.take_rollups("add", minute)) == 10


def test_without_calls_nothing_is_recent() -> None:
    assert Totals().recent(0) == RecentCalls()


def test_this_minute_and_the_last_ones_are_recent() -> None:
    totals = Totals()
    for minute in range(8):
        for _ in range(10):
            add(totals, 4, "KeyError: 'x'\nmore")
        end_minute(totals, minute)
    for _ in range(10):
        add(totals, 8)
    recent = totals.recent(8)
    assert (recent.calls, recent.errors, recent.good) == (
        10 * RECENT_MINUTES + 10,
        10 * RECENT_MINUTES,
        10,
    )
    assert (recent.error, recent.median_s, recent.p95_s) == ("KeyError: 'x'", 0.004, 0.009)
    end_minute(totals, 8)
    recent = totals.recent(8 + RECENT_MINUTES)
    assert (recent.calls, recent.errors, recent.error, recent.good) == (10, 0, "", 10)
    assert totals.recent(9 + RECENT_MINUTES) == RecentCalls()


@pytest.mark.parametrize("typical_ms", [1, 20, 900, 60_000])
def test_latency_percentiles_are_accurate_to_an_eighth(typical_ms: int) -> None:
    rng = random.Random(typical_ms)
    times = sorted(round(rng.lognormvariate(0, 1) * typical_ms) for _ in range(999))
    totals = Totals()
    for time in times:
        add(totals, time)
    recent = totals.recent(0)
    assert recent.median_s == pytest.approx(times[499] / 1000, rel=0.126, abs=0.0005)
    assert recent.p95_s == pytest.approx(times[949] / 1000, rel=0.126, abs=0.0005)


def test_recent_calls_are_counted_after_the_clock_is_set_back() -> None:
    totals = Totals()
    for _ in range(10):
        add(totals, 1)
    end_minute(totals, 5000)
    add(totals, 1, "no")
    assert (totals.recent(1000).calls, totals.recent(1000).errors) == (1, 1)
    add(totals, 10**12)  # a call of thirty years, which counts as one of more than a day
    assert totals.recent(1000).calls == 2
