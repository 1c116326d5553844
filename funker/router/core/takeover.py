"""When a standby router takes over from the serving router. Pure.

A single router serves; the others stand by. Two routers that serve at once run no call twice
(docs/internals/protocol.md), but callers of one router don't find the replicas of the other. So:

- A standby never replaces a router that is merely slow. An open control port proves that a router
  serves: the node's kernel takes connections however busy the router is. `MUTE_S` is for a process
  that hangs.
- Silence counts only while the standby looks. Time without a processor proves nothing.
- Where every node refuses the connection no router serves, and the first standby that looks takes
  over at once.
- Several standbys take over one after the other, in the order of their addresses.
- When a network was cut in two and both routers serve, the worse router leaves.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

#: The questions to a serving router's control port: about itself, and for its last catalogue.
STANDING, CATALOGUE = "standing", "catalogue"
#: Seconds without a reply from a node until its router counts as lost.
SILENCE_S = 3.0
#: Seconds for which a router may take connections without answering any of them.
MUTE_S = 30.0
#: Seconds that a standby leaves to each standby before it.
HEAD_START_S = 1.0
#: Seconds of silence that a single look proves at most, however long ago the previous look was.
LOOK_S = 0.6
#: The reconciler speaks to one of two routers. A router is the worse one if it last heard the
#: reconciler so many seconds before the other router did.
OLDER_S = 6.0


class ControlPort(Enum):
    """The state of another router's control port, which only a serving router opens."""

    ANSWERS = "the router has answered a question since the last look"
    LISTENS = "the port takes connections; the answer is still to come"
    CLOSED = "the node refuses the connection: the router stands by, or is gone"
    SILENT = "no reply: the node is dead or cut off, or packets were lost"


class ServingRouter(NamedTuple):
    epoch: str
    #: Seconds since the reconciler last sent the router a catalogue.
    told_s: float


class Standby:
    """Decides when a standby takes over. Times are seconds on any one monotonic clock."""

    def __init__(self) -> None:
        self._looked_at = float("inf")
        # For how long no router has answered, and for how long none has taken a connection.
        self._mute_s = self._silent_s = 0.0

    def takes_over(self, ports: Collection[ControlPort], now: float, *, ahead: int = 0) -> bool:
        """Return whether the standby serves from now on, after a look at all other routers.

        `ahead` is the number of standbys that go first.
        """
        passed = max(0.0, min(now - self._looked_at, LOOK_S))
        self._looked_at = now
        self._mute_s += passed
        self._silent_s += passed
        if ControlPort.ANSWERS in ports:
            self._mute_s = self._silent_s = 0.0
            return False
        if ControlPort.LISTENS in ports:
            self._silent_s = 0.0
            return self._mute_s >= MUTE_S
        patience = SILENCE_S if ControlPort.SILENT in ports else 0.0
        return self._silent_s >= patience + ahead * HEAD_START_S


def should_leave(own: ServingRouter, others: Collection[ServingRouter]) -> bool:
    """Return whether a serving router is worse than another. Two routers never both leave."""
    return any(_is_worse(own, other) for other in others)


def _is_worse(router: ServingRouter, other: ServingRouter) -> bool:
    if router.told_s > other.told_s + OLDER_S:
        return True
    return router.epoch > other.epoch and not other.told_s > router.told_s + OLDER_S
