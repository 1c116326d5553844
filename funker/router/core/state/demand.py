"""A function's load metrics: arrival rate λ, service time S and recycle time R. Pure.

By Little's law, λ·(S+R) replicas are busy or being replaced on average, which is the autoscaler's
input. Each call adds its samples in O(1). Times are seconds on a monotonic clock, and rates are
calls per second.

    λ   arrivals ÷ window, over the last 60 s and the last 6 s (the stable and panic windows of
        Knative's autoscaler). A sliding window counter with 1 s buckets, which prorates the oldest
        bucket. A window that reaches back before the start of measurement is shortened, to no less
        than 6 s, so that a new router doesn't underreport the load.
    S   the time from dispatching a call to its outcome. For a replica that prefetches, the time
        for which the call ran (see `prefetch`)
    S₀  S without waits for a core: the `uncontended_us` of a call's outcome, or else its S
    R   the time from a one-shot replica's outcome to the READY of its replacement, which is matched
        by the NAME.SLOT prefix of the replica name NAME.SLOT.TASK

    S, S₀ and R are exponentially weighted moving averages (EWMA):
    m = Σ xᵢ·e^(-(t-tᵢ)/30 s) ÷ Σ e^(-(t-tᵢ)/30 s). Samples are 30 s old on average, as in a 60 s
    window, but a function that is called once an hour still has an average.

The CPU share is the ratio of two such averages over 3 s: of the calls' CPU time, and of S₀.

Every attempt of a call counts, because each one is work.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Mapping
from math import exp, floor

from funker.protocol.status import BUCKETS_S

STABLE_WINDOW_S = 60
PANIC_WINDOW_S = 6
#: The EWMA's time constant: a sample's weight falls to 1/e after this long.
EWMA_TIME_CONSTANT_S = 30.0
#: The CPU share limits the replica count, so it must fall within seconds when calls start to block.
CPU_SHARE_TIME_CONSTANT_S = 3.0
#: A running call is overdue after this multiple of S, but no sooner than `MIN_OVERDUE_S` seconds.
OVERDUE_FACTOR = 4
MIN_OVERDUE_S = 0.5
#: A replica that joins later than this isn't a replacement: the function was scaled down and up.
RECYCLE_MAX_S = 30.0
#: Maximum number of departed replicas that are remembered while they await a replacement.
MAX_DEPARTURES = 10_000


class Rate:
    """A sliding window counter of events per second."""

    __slots__ = ("_counts", "_second", "_since")

    def __init__(self, since: float) -> None:
        """`since` is when measurement started."""
        self._since = since
        self._second = floor(since)
        # A ring buffer of per-second counts: a full window, plus the partial second before it.
        self._counts = [0] * (STABLE_WINDOW_S + 1)

    def record(self, now: float, number: int = 1) -> None:
        second = int(now)
        if second != self._second:
            self._advance(second)
        self._counts[second % (STABLE_WINDOW_S + 1)] += number

    def over(self, window: int, now: float) -> float:
        """Return the events per second over the last `window` seconds (up to `STABLE_WINDOW_S`)."""
        second = floor(now)
        self._advance(second)
        counts = self._counts
        size = STABLE_WINDOW_S + 1
        full_buckets = sum(counts[(second - age) % size] for age in range(window))
        oldest_fraction = 1 - (now - second)
        events = full_buckets + oldest_fraction * counts[(second - window) % size]
        return events / min(window, max(now - self._since, PANIC_WINDOW_S))

    def _advance(self, second: int) -> None:
        for bucket in range(max(self._second + 1, second - STABLE_WINDOW_S), second + 1):
            self._counts[bucket % (STABLE_WINDOW_S + 1)] = 0
        self._second = max(second, self._second)


class Ewma:
    __slots__ = ("_at", "_sum", "_time_constant_s", "_weight")

    def __init__(self, time_constant_s: float = EWMA_TIME_CONSTANT_S) -> None:
        self._time_constant_s = time_constant_s
        self._at = 0.0
        # Both are as of `_at`. They decay equally, so their ratio is constant between samples.
        self._sum = 0.0
        self._weight = 0.0

    def add(self, value: float, now: float, number: int = 1) -> None:
        decay = exp((self._at - now) / self._time_constant_s) if self._weight else 0.0
        self._sum = self._sum * decay + value * number
        self._weight = self._weight * decay + number
        self._at = now

    @property
    def value(self) -> float | None:
        return self._sum / self._weight if self._weight else None


class Histogram:
    __slots__ = ("counts", "sum")

    def __init__(self) -> None:
        #: Non-cumulative counts for the buckets in `BUCKETS_S`, followed by the overflow bucket.
        self.counts = [0] * (len(BUCKETS_S) + 1)
        self.sum = 0.0

    def add(self, seconds: float, number: int = 1) -> None:
        self.counts[bisect_left(BUCKETS_S, seconds)] += number
        self.sum += seconds * number

    def to_json(self) -> dict[str, object]:
        return {"counts": self.counts, "sum": round(self.sum, 6)}


class DemandMeter:
    __slots__ = (
        "_departures",
        "_departures_by_slot",
        "_rate",
        "_recent_cpu",
        "_recent_uncontended",
        "last_at",
        "process_start",
        "recycle",
        "recycles",
        "service",
        "uncontended",
    )

    def __init__(self, since: float) -> None:
        self._rate = Rate(since)
        #: When the last call arrived. None if none has.
        self.last_at: float | None = None
        #: The service time S.
        self.service = Ewma()
        #: The uncontended service time S₀.
        self.uncontended = Ewma()
        #: The part of S₀ before the call, if each call has a fresh process.
        self.process_start = Ewma()
        self._recent_cpu = Ewma(CPU_SHARE_TIME_CONSTANT_S)
        self._recent_uncontended = Ewma(CPU_SHARE_TIME_CONSTANT_S)
        #: The recycle time R.
        self.recycle = Ewma()
        self.recycles = Histogram()
        # Departure times of replicas that await a replacement: by task slot, and chronologically.
        self._departures_by_slot: dict[str, deque[float]] = {}
        self._departures: deque[tuple[float, str]] = deque()

    def arrived(self, now: float, number: int = 1) -> None:
        """Record `number` arrivals. Pass 0 for a reservation, whose requests are counted later."""
        self.last_at = now
        self._rate.record(now, number)

    def rate(self, window: int, now: float) -> float:
        return self._rate.over(window, now)

    def served(
        self, service_s: float, usage: Mapping[str, int], now: float, number: int = 1
    ) -> None:
        """Record `number` calls that have ended. `usage` is the `process` field of an outcome."""
        uncontended_us = usage.get("uncontended_us")
        uncontended_s = service_s if uncontended_us is None else uncontended_us / 1e6
        if (start_us := usage.get("start_us")) is not None:
            self.process_start.add(start_us / 1e6, now, number)
            service_s = max(service_s, uncontended_s)  # the slot was taken before the dispatch
        self.service.add(service_s, now, number)
        self.uncontended.add(uncontended_s, now, number)
        self._recent_uncontended.add(uncontended_s, now, number)
        self._recent_cpu.add(usage.get("cpu_us", 0) / 1e6, now, number)

    @property
    def cpu_share(self) -> float:
        """The cores that a call uses if it never waits for one. 0 if unknown."""
        uncontended_s = self._recent_uncontended.value
        return (self._recent_cpu.value or 0.0) / uncontended_s if uncontended_s else 0.0

    @property
    def overdue_after_s(self) -> float:
        """The run time after which the averages no longer describe a call."""
        return max(MIN_OVERDUE_S, OVERDUE_FACTOR * (self.service.value or 0.0))

    def departed(self, replica: str, now: float) -> None:
        """Record that a one-shot replica has completed its call."""
        task_slot = _task_slot(replica)
        self._prune(now)
        self._departures.append((now, task_slot))
        self._departures_by_slot.setdefault(task_slot, deque()).append(now)

    def joined(self, replica: str, now: float) -> None:
        """Record that a replica has joined, possibly as a replacement."""
        self._prune(now)
        task_slot = _task_slot(replica)
        waiting = self._departures_by_slot.get(task_slot)
        if waiting:
            recycle_s = now - waiting.popleft()
            self.recycle.add(recycle_s, now)
            self.recycles.add(recycle_s)
            if not waiting:
                del self._departures_by_slot[task_slot]

    def _prune(self, now: float) -> None:
        departures = self._departures
        while departures and (
            departures[0][0] < now - RECYCLE_MAX_S or len(departures) >= MAX_DEPARTURES
        ):
            at, task_slot = departures.popleft()
            waiting = self._departures_by_slot.get(task_slot)
            if waiting and waiting[0] <= at:
                waiting.popleft()
                if not waiting:
                    del self._departures_by_slot[task_slot]


def _task_slot(replica: str) -> str:
    """Return the NAME.SLOT prefix of NAME.SLOT.TASK. All names without dots share one slot."""
    return replica.rpartition(".")[0]
