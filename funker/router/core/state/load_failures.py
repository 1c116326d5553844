"""Backoff for replicas that fail to load their handler. Pure.

- A replica that fails to load waits before exiting, which delays its replacement. The delay doubles
  with each round of failures, however many replicas fail in that round.
- Calls fail with the load error until a new replica has had time to start and load after the delay.
- A process that is killed while loading is assumed to be a transient failure: the next replica
  starts immediately, and calls keep waiting. Only repeated kills are attributed to the function,
  which may need more memory, for example.
- During a stop-first update, calls keep waiting, because a failed deploy restores the old version.
"""

from __future__ import annotations

from funker.protocol.defaults import DEFAULT_LOAD_TIMEOUT_S, LOAD_FAILURE_DELAY_S
from funker.protocol.messages import Failed

#: Upper bound of the backoff, which starts at `LOAD_FAILURE_DELAY_S` and doubles each round.
MAX_LOAD_BACKOFF_S = 60.0
#: How long after the backoff calls still fail with the load error: the time to start and load.
FAILURE_TTL_S = 10.0
#: A failure this long after the last backoff begins a new outage: no replica has tried meanwhile.
OUTAGE_GAP_S = 900.0
#: Number of consecutive kills that are treated as transient.
MAX_TRANSIENT_KILLS = 3
#: Kills within this window count as one.
KILL_COALESCE_WINDOW_S = 1.0
#: How long after a stop-first update load failures don't fail calls. By default, a replica reports
#: its failure within this time, and HTTP requests wait no longer anyway.
ROLLBACK_WAIT_S = DEFAULT_LOAD_TIMEOUT_S


class LoadFailures:
    """A function's load failures since a replica last loaded the handler."""

    __slots__ = (
        "_killed",
        "_killed_at",
        "_tolerated_until",
        "_wait_s",
        "_wait_until",
        "last",
        "since",
    )

    def __init__(self) -> None:
        #: The most recent failure. None if the handler isn't known to be failing.
        self.last: Failed | None = None
        #: When the outage began that `last` belongs to.
        self.since = 0.0
        self._killed = 0
        self._killed_at = float("-inf")
        self._wait_s = 0.0
        self._wait_until = 0.0
        self._tolerated_until = float("-inf")

    def on_redeployed(self) -> None:
        """Stop failing calls with the last error, which may be from a version that is gone."""
        self._wait_s = 0.0
        self._wait_until = float("-inf")

    def expect_rollback(self, now: float) -> None:
        """Keep calls waiting for `ROLLBACK_WAIT_S`, even if replicas fail to load."""
        self._tolerated_until = now + ROLLBACK_WAIT_S

    def loaded(self) -> None:
        self.last = None
        self._wait_s = 0.0
        self._killed = 0

    def add(self, failed: Failed, now: float) -> float:
        """Record a failure. Return how many seconds the replica must wait before exiting."""
        if failed.killed and self.last is None:
            if now >= self._killed_at + KILL_COALESCE_WINDOW_S:
                self._killed = self._killed + 1
                self._killed_at = now
            if self._killed <= MAX_TRANSIENT_KILLS:
                return 0.0
        if self.last is None or now > self._wait_until + OUTAGE_GAP_S:
            self.since = now
        if now >= self._wait_until:
            self._wait_s = min(max(LOAD_FAILURE_DELAY_S, 2 * self._wait_s), MAX_LOAD_BACKOFF_S)
            self._wait_until = now + self._wait_s
        self.last = failed
        return self._wait_until - now

    def current(self, now: float) -> Failed | None:
        """Return the last failure, or None once the next replica may have loaded the handler."""
        is_current = self._tolerated_until < now <= self._wait_until + FAILURE_TTL_S
        return self.last if is_current else None
