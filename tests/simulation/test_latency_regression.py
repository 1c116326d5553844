"""Simulates latency regression detection: no false alarms, and fast detection of a bad deploy."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from funker.jobs.dashboard.baselines import Baselines, CurrentVersion
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Query
from funker.router.core.stats.call_log import CallLog
from funker.telemetry.latency_regression import Latency
from funker.telemetry.rollups import MINUTE_S, Rollup, bucket_of
from tests.effort import by_tier
from tests.job_stores import new_store

START = 1_700_000_040  # the start of a minute
MINUTES = by_tier(6 * 60, release=24 * 60)


class Traffic:
    """A function with one call a second, as the router counts them.

    Times vary as on a real machine: each call, each minute, and slowly over the day. Some calls
    start a container, and some fail at once.
    """

    def __init__(self, seed: int, median_ms: float) -> None:
        self._rng = random.Random(seed)
        self.median_ms = median_ms
        self.version = 1
        self._log = CallLog()
        self._stored = 0

    def minute(self, at: int) -> Sequence[Rollup]:
        rng = self._rng
        report = {"image": "", "created": 1.0, "version": self.version, "digest": ""}
        self._log.update({"shop": report})
        load = rng.lognormvariate(0, 0.1) * (1 + 0.15 * ((at // 3600) % 3 - 1))
        for second in range(MINUTE_S):
            took = self.median_ms * load * rng.lognormvariate(0, 0.5)
            took *= 10 if rng.random() < 0.03 else 1
            outcome = "function_error" if rng.random() < 0.003 else "ok"
            call = CallRecord(
                f"{at + second:032x}", "shop", outcome, "shop.1", None, 0, 0, round(took)
            )
            self._log.add(call, at=at + second)
        self._log.end_minute(at + MINUTE_S)
        outbox = self._log.outboxes["minutes"]
        outbox.hold(b"jobs", Query(number=1, what="minutes", seen=self._stored), 0.0)
        batch, self._stored = outbox.next_batch()
        (minute,) = batch["rows"]  # type: ignore[misc, attr-defined]
        return [minute]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    opened = new_store(tmp_path / "jobs.db")
    yield opened
    opened.close()


def latency_by_minute(
    store: Store, traffic: Traffic, begin: int, minutes: int, *, baselines: Baselines | None = None
) -> Iterator[Latency]:
    """Yield the latency after each minute. Without `baselines`, the job service is new."""
    rollups = RollupStore(store)
    baselines = baselines or Baselines(rollups)
    for at in range(begin, begin + minutes * MINUTE_S, MINUTE_S):
        rollups.add(traffic.minute(at), "0e" * 16)
        baselines.refresh(at + MINUTE_S, {"shop": CurrentVersion(traffic.version, created=1.0)})
        yield baselines.latencies["shop"]


@pytest.mark.parametrize("median_ms", [3, 40, 900])
def test_ordinary_noise_raises_no_alarm(store: Store, median_ms: float) -> None:
    traffic = Traffic(median_ms, median_ms)
    for number, latency in enumerate(latency_by_minute(store, traffic, START, MINUTES)):
        assert not latency.is_slower, f"in minute {number}"
        assert not latency.failing_since
        assert not latency.recovered_at
        traffic.version += number % 45 == 44  # a harmless deploy


@pytest.mark.parametrize("median_ms", [20, 300])
@pytest.mark.parametrize("seed", range(by_tier(2, release=10)))
def test_a_doubled_latency_is_detected_within_five_minutes(
    store: Store, median_ms: float, seed: int
) -> None:
    traffic = Traffic(seed, median_ms)
    for latency in latency_by_minute(store, traffic, START, 30):
        assert not latency.is_slower
    traffic.version, traffic.median_ms = 2, 2 * median_ms
    baselines = Baselines(RollupStore(store))
    latencies = [*latency_by_minute(store, traffic, START + 30 * MINUTE_S, 90, baselines=baselines)]
    detected = [latency.slower_since == 2 for latency in latencies]
    assert True in detected[:5]
    assert sum(detected) > 80, "the slow version has become the baseline"
    traffic.version, traffic.median_ms = 3, median_ms
    first, *_, last = latency_by_minute(
        store, traffic, START + 120 * MINUTE_S, 6, baselines=baselines
    )
    assert (first.slow_version, first.recovered_at) == (2, START + 120 * MINUTE_S)
    assert not last.is_slower
    assert not last.recovered_at


def test_a_slowdown_without_a_deploy_is_detected_and_blamed_on_no_version(store: Store) -> None:
    traffic = Traffic(1, 100)
    for latency in latency_by_minute(store, traffic, START, 60):
        assert not latency.is_slower
    traffic.median_ms = 300
    latencies = [*latency_by_minute(store, traffic, START + 3600, 10)]
    assert (latencies[-1].is_slower, latencies[-1].slower_since) == (True, 0)
    assert latencies[-1].baseline_ms == pytest.approx(100, rel=0.25)


def test_a_regression_is_detected_if_the_rollups_of_a_deploy_s_minute_arrive_separately(
    store: Store,
) -> None:
    rollups = RollupStore(store)
    baselines = Baselines(rollups)
    for version, ms in ((1, 20), (2, 200)):
        rollups.add(
            [Rollup("shop", version, START, 30, 0, 0, 30 * ms, {bucket_of(ms): 30}, {})], ""
        )
        baselines.refresh(START + MINUTE_S, {"shop": CurrentVersion(2, created=1.0)})
    assert baselines.latencies["shop"].slower_since == 2
