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

    #: How long a running replica is ignored. Many use more CPU time to start than to serve.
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


@dataclass(slots=True)
class _Replica:
    """Times are on the reconciler's monotonic clock."""

    reading: ReplicaReading
    #: When it last had a sample, or else was first seen running.
    sampled_at: float
    warm_at: float = math.inf
    #: The samples of the averaging window, each with the time of its arrival.
    samples: deque[tuple[float, Sample]] = field(default_factory=deque)

    def add(self, reading: ReplicaReading, now: float, windows: Windows) -> None:
        self.reading = reading
        if reading.age_s is None:
            self.sampled_at = now
        else:
            self.warm_at = min(self.warm_at, now - reading.age_s + windows.warm_up_s)
        if (sample := reading.sample) is None:
            return
        self.sampled_at = now
        if self.samples:
            _, last = self.samples[-1]
            if sample.at <= last.at or sample.cpu_s < last.cpu_s:
                self.samples.clear()
        self.samples.append((now, sample))
        while len(self.samples) > 2 and self.samples[1][0] <= now - windows.average_s:
            self.samples.popleft()

    def is_stale(self, now: float) -> bool:
        return now - self.sampled_at > STALE_AFTER_S

    def latest_cores(self) -> float | None:
        return _cores(self.samples[-2][1], self.samples[-1][1]) if len(self.samples) > 1 else None

    def average_cores(self, windows: Windows) -> float | None:
        """Return None until it has been measured for long enough after its warm-up."""
        warm = [sample for at, sample in self.samples if at >= self.warm_at]
        is_enough = warm and warm[-1].at - warm[0].at >= windows.average_s / 2
        return _cores(warm[0], warm[-1]) if is_enough else None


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
        self._replicas = {
            each.task: known.get(each.task) or _Replica(each, now) for each in readings
        }
        for reading in readings:
            self._replicas[reading.task].add(reading, now, self._windows)

    def evaluate(self, now: float) -> None:
        replicas = self._replicas.values()
        measured = [each for each in replicas if each.samples and not each.is_stale(now)]
        unmeasured = {
            each.reading.node: each.reading.problem or _NO_MEASUREMENT
            for each in replicas
            if each.is_stale(now)
        }
        latest = [cores for each in measured if (cores := each.latest_cores()) is not None]
        self.report = {
            "cores": round(sum(latest), 3) if latest else None,
            "memory": sum(each.samples[-1][1].memory for each in measured) or None,
            "unmeasured": dict(sorted(unmeasured.items())),
        }
        averages = [each.average_cores(self._windows) for each in measured]
        known = [cores for cores in averages if cores is not None]
        gap = "a replica is starting or warming up" if len(known) < len(replicas) else ""
        if unmeasured:
            gap = f"its CPU use on {', '.join(sorted(unmeasured))} is unknown"
        self.load = Load(known, gap, is_warming_up=bool(gap) and not unmeasured)


def _cores(first: Sample, last: Sample) -> float:
    return (last.cpu_s - first.cpu_s) / (last.at - first.at)
