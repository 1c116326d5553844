"""Exponential backoff between restarts or retries, with the times of Kubernetes. Pure."""

from __future__ import annotations

import math

#: The delay after the first restart. It doubles with each further one.
INITIAL_DELAY_S = 10.0
MAX_DELAY_S = 300.0
#: After this long without a restart, the delay starts over.
RESET_AFTER_S = 600.0


class Backoff:
    """Times are seconds on one monotonic clock."""

    def __init__(self) -> None:
        self._last_at = -math.inf
        self._delay_s = 0.0

    def allows(self, now: float) -> bool:
        return now >= self._last_at + self._delay_s

    def is_reset(self, now: float) -> bool:
        return now >= self._last_at + RESET_AFTER_S

    def record(self, now: float) -> None:
        """Record a restart, which begins the next delay."""
        doubled_s = min(2 * self._delay_s, MAX_DELAY_S)
        self._delay_s = INITIAL_DELAY_S if self.is_reset(now) else doubled_s
        self._last_at = now
