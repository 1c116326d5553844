"""The highest replica count of a stabilization window. Pure."""

from __future__ import annotations

from collections import deque


class RecentPeak:
    """False until a count is recorded. Times are seconds on a monotonic clock."""

    def __init__(self, window_s: float) -> None:
        self._window_s = window_s
        #: The (time, count) pairs that may yet be the highest, by descending count.
        self._counts: deque[tuple[float, int]] = deque()

    def __bool__(self) -> bool:
        return bool(self._counts)

    def clear(self) -> None:
        self._counts.clear()

    def record(self, count: int, now: float) -> int:
        """Record a count, and return the highest one in the window."""
        while self._counts and self._counts[0][0] < now - self._window_s:
            self._counts.popleft()
        while self._counts and self._counts[-1][1] <= count:
            self._counts.pop()
        self._counts.append((now, count))
        return self._counts[0][1]
