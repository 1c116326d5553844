"""Turns the samples of a service's replicas into its use of CPU and memory. Pure."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from funker.backends.models import ReplicaReading
from funker.protocol.anchors.usage import Sample

#: A replica counts as unmeasured after this many seconds without a sample.
STALE_AFTER_S = 15.0
_NO_MEASUREMENT = "the reconciler has no current measurement. See its log"


class Windows(NamedTuple):
    """In seconds. Only tests change them."""

    #: How long a new replica is ignored. Many use more CPU time to start than to serve. Restarts
    #: aren't new replicas, because overload may be their cause.
    warm_up_s: float = 60.0
    #: The time over which CPU use is averaged. Half of it suffices for a first value.
    average_s: float = 30.0
    #: How long the highest count holds. The recommender adds a minute, which makes it five.
    stabilization_s: float = 240.0


DEFAULT_WINDOWS = Windows()


class Load(NamedTuple):
    """The CPU use by which a service may be scaled."""

    #: The average cores of each replica that has warmed up and is measured.
    cores: Sequence[float] = ()
    #: Why that isn't the whole load. Empty if it is.
    gap: str = "its CPU use hasn't been measured yet"
    #: Whether new replicas are the only reason.
    is_warming_up: bool = False


class _Interval(NamedTuple):
    """The time between two samples of one task, and the CPU time used in it."""

    duration_s: float
    cpu_s: float


@dataclass(slots=True)
class _Replica:
    """The successive tasks of one slot. Times are on the reconciler's monotonic clock."""

    reading: ReplicaReading
    #: When it last had a sample, or else was first seen running.
    sampled_at: float
    warm_at: float = math.inf
    #: The latest sample of its current task, and the cores that it had used since the one before.
    sample: Sample | None = None
    cores: float | None = None
    #: The intervals of the averaging window that began after its warm-up.
    intervals: deque[_Interval] = field(default_factory=deque)

    def add(self, reading: ReplicaReading, now: float, windows: Windows) -> None:
        if reading.task != self.reading.task:
            self.sample = self.cores = None
        self.reading = reading
        is_warm = self.sampled_at >= self.warm_at
        if reading.age_s is None:
            self.sampled_at = now
        else:
            self.warm_at = min(self.warm_at, now - reading.age_s + windows.warm_up_s)
        if (sample := reading.sample) is None:
            return
        last, self.sample = self.sample, sample
        self.sampled_at = now
        self.cores = None
        if last is not None and sample.at > last.at and sample.cpu_s >= last.cpu_s:
            interval = _Interval(sample.at - last.at, sample.cpu_s - last.cpu_s)
            self.cores = interval.cpu_s / interval.duration_s
            if is_warm:
                self.intervals.append(interval)
        while (
            self.intervals and self._measured_s - self.intervals[0].duration_s >= windows.average_s
        ):
            self.intervals.popleft()

    @property
    def _measured_s(self) -> float:
        return sum(interval.duration_s for interval in self.intervals)

    def is_stale(self, now: float) -> bool:
        return now - self.sampled_at > STALE_AFTER_S

    def average_cores(self, windows: Windows) -> float | None:
        """Return None until it has been measured for long enough after its warm-up."""
        if self._measured_s < windows.average_s / 2:
            return None
        return sum(interval.cpu_s for interval in self.intervals) / self._measured_s


class Usage:
    """What one service uses. `evaluate` updates the public attributes."""

    def __init__(self, windows: Windows) -> None:
        self.load = Load()
        #: The field `usage` of its status.
        self.report: dict[str, Any] = {}
        self._windows = windows
        self._replicas: dict[str, _Replica] = {}

    def add(self, readings: Sequence[ReplicaReading], now: float) -> None:
        known = self._replicas
        self._replicas = {}
        for reading in readings:
            slot = reading.slot or reading.task
            self._replicas[slot] = known.get(slot) or _Replica(reading, now)
            self._replicas[slot].add(reading, now, self._windows)

    def evaluate(self, now: float) -> None:
        replicas = self._replicas.values()
        measured = [each for each in replicas if not each.is_stale(now)]
        unmeasured = {
            each.reading.node: each.reading.problem or _NO_MEASUREMENT
            for each in replicas
            if each.is_stale(now)
        }
        latest = [each.cores for each in measured if each.cores is not None]
        self.report = {
            "cores": round(sum(latest), 3) if latest else None,
            "memory": sum(each.sample.memory for each in measured if each.sample) or None,
            "unmeasured": dict(sorted(unmeasured.items())),
        }
        averages = [each.average_cores(self._windows) for each in measured]
        known = [cores for cores in averages if cores is not None]
        gap = "a replica is starting or warming up" if len(known) < len(replicas) else ""
        if unmeasured:
            gap = f"its CPU use on {', '.join(sorted(unmeasured))} is unknown"
        self.load = Load(known, gap, is_warming_up=bool(gap) and not unmeasured)
