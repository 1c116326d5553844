"""Computes the floor that a service needs for its CPU use. Pure.

It needs `ceil(cores of all replicas / target)` replicas. The other rules are those of Kubernetes'
horizontal autoscaler:

- A use within a tenth of the target changes nothing.
- A starting or unmeasured replica counts as idle for a scale-up, and as fully used for a
  scale-down.
- The count at most doubles, or grows by four, once in each averaging window.
- It falls only to the highest count of the stabilization window.
"""

from __future__ import annotations

import math

from funker.reconciler.autoscaling.recent_peak import RecentPeak
from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor
from funker.reconciler.autoscaling.usage import Load, Windows
from funker.spec.policies.cpu_target import TOLERANCE, idle_cores

#: The number of replicas by which even a small service may grow at once.
MIN_GROWTH_STEP = 4


class CpuRule:
    """`target` is in cores per replica. Times are seconds on a monotonic clock."""

    def __init__(self, target: float, windows: Windows) -> None:
        self.target = target
        #: A replica's CPU limit, in cores.
        self.limit: float | None = None
        self._windows = windows
        self._recent = RecentPeak(windows.stabilization_s)
        self._grown_at = -math.inf
        self._grown_to = 0

    def floor(self, load: Load, current: int, now: float) -> Floor:
        if not current:  # CPU use can't wake a service
            self._recent.clear()
            return NO_FLOOR
        total = sum(load.cores)
        needed = self._limit_growth(self._needed(total, current), current, now)
        reason = f"it uses {total:.2f} cores, and its target is {self.target:.3g} per replica"
        if needed == 1:
            reason += f"; it is idle below {idle_cores(self.target):.2g}"
        floor = Floor(needed, reason)
        unmeasured = max(0, current - len(load.cores)) if load.gap else 0
        at_most = total + unmeasured * max(self.target, self.limit or 1.0)
        kept = min(current, self._needed(at_most, current))
        held = Floor(kept, load.gap) if needed < kept else floor
        if load.is_warming_up:  # the count may be that of requests, and needn't outlast them
            return max(self._stabilize(floor, now), held)
        return self._stabilize(held, now)

    def _needed(self, total: float, current: int) -> int:
        if total < idle_cores(self.target):  # any floor would keep it awake
            return 0
        exact = round(total / self.target, 6)
        return current if abs(exact - current) <= TOLERANCE * current else math.ceil(exact)

    def _limit_growth(self, needed: int, current: int, now: float) -> int:
        if needed > current and now >= self._grown_at + self._windows.average_s:
            self._grown_at = now
            self._grown_to = min(needed, max(2 * current, current + MIN_GROWTH_STEP))
        return min(needed, max(current, self._grown_to))

    def _stabilize(self, floor: Floor, now: float) -> Floor:
        highest = self._recent.record(floor.replicas, now)
        if highest <= max(1, floor.replicas):  # the idle time decides about the last replica
            return floor if floor.replicas else NO_FLOOR
        return Floor(highest, f"it needed {highest} in the last five minutes; now {floor.reason}")
