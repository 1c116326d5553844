"""What happens when a function's replicas can't load the handler. Pure.

- A replica that can't load its handler waits before the swarm may start the next one. The wait
  doubles with each round of failures, however many replicas fail in a round.
- Callers hear why, until a replica has had the time to start and load after that wait.
- A replica whose process was killed while it loaded had an accident: the next one starts at once,
  and callers wait. Only when all replicas are killed again and again is the function to blame: it
  needs more memory than it gets, for example.
"""

from __future__ import annotations

from funker.protocol.defaults import FAILED_S
from funker.protocol.messages import Failed

#: The most seconds that a replica waits after a failure. The first waits `FAILED_S`, and each next
#: one twice as long.
FAILED_MAX_S = 60.0
#: Seconds after that wait in which callers still hear of the failure: the time to start and load.
FAILURE_S = 10.0
#: How many kills in a row count as accidents. Kills within `KILLED_S` seconds count once.
KILLED, KILLED_S = 3, 1.0


class LoadFailures:
    """A function's failures since a replica last loaded the handler."""

    __slots__ = ("_killed", "_killed_at", "_wait_s", "_wait_until", "last")

    def __init__(self) -> None:
        #: None: the handler can be loaded, as far as the router knows.
        self.last: Failed | None = None
        self._killed = 0
        self._killed_at = float("-inf")
        self._wait_s = self._wait_until = 0.0

    def loaded(self) -> None:
        self.last = None
        self._wait_s = 0.0
        self._killed = 0

    def add(self, failed: Failed, now: float) -> float:
        """Return how many seconds the replica is to wait."""
        if failed.killed and self.last is None:
            if now >= self._killed_at + KILLED_S:
                self._killed = self._killed + 1
                self._killed_at = now
            if self._killed <= KILLED:
                return 0.0
        if now >= self._wait_until:
            self._wait_s = min(max(FAILED_S, 2 * self._wait_s), FAILED_MAX_S)
            self._wait_until = now + self._wait_s
        self.last = failed
        return self._wait_until - now

    def current(self, now: float) -> Failed | None:
        """Return the last failure; None once the next replica may have loaded the handler."""
        return self.last if now <= self._wait_until + FAILURE_S else None
