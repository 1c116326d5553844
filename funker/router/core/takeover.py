"""Failover decisions: when a standby router takes over from the active router. Pure.

One router is active, and the others are standbys. Two active routers never run a call twice
(internals/protocol.md), but the callers of one can't reach the replicas of the other. So:

- A standby never replaces a router that is merely slow. An open control port proves that a router
  is active, because the kernel accepts connections however busy the process is. `HUNG_TIMEOUT_S`
  covers a process that hangs.
- Silence counts only while the standby is probing. Time in which it got no CPU proves nothing.
- If every node refuses the connection, no router is active, and the first standby to notice takes
  over immediately.
- Several standbys stagger their takeovers in the order of their addresses.
- If a network partition has left two routers active (split brain), one of them steps down.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

#: Control port query for a router's epoch and the age of its catalogue.
STANDING_QUERY = "standing"
#: Control port query for a router's last catalogue.
CATALOGUE_QUERY = "catalogue"
#: A router is considered lost if its node doesn't respond for this long.
UNREACHABLE_TIMEOUT_S = 3.0
#: A router is considered hung if it accepts connections but doesn't reply for this long.
HUNG_TIMEOUT_S = 30.0
#: Additional delay of a standby for each standby that precedes it.
TAKEOVER_STAGGER_S = 1.0
#: The most silence that a single probe can account for, however long ago the previous probe was.
MAX_SILENCE_PER_PROBE_S = 0.6
#: The reconciler reports to only one of two active routers. A router steps down if its last
#: catalogue is older than the other router's by more than this.
STALE_CATALOGUE_MARGIN_S = 6.0


class ControlPort(Enum):
    """The state of another router's control port, which only an active router opens."""

    RESPONDING = "the router has replied to a query since the last probe"
    LISTENING = "the port accepts connections, but no reply has arrived yet"
    CLOSED = "the node refuses the connection: the router is a standby, or is gone"
    SILENT = "no reply: the node is dead or cut off, or packets were lost"


class ActiveRouter(NamedTuple):
    epoch: str
    #: Seconds since the reconciler last sent the router a catalogue.
    catalogue_age_s: float


class Standby:
    """Decides when a standby takes over. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._probed_at = float("inf")
        # How long no router has replied to a query.
        self._unresponsive_s = 0.0
        # How long no router has accepted a connection.
        self._unreachable_s = 0.0

    def should_take_over(
        self, ports: Collection[ControlPort], now: float, *, ahead: int = 0
    ) -> bool:
        """Return whether the standby should become active, given a probe of all other routers.

        `ahead` is the number of standbys that take precedence over this one.
        """
        elapsed_s = max(0.0, min(now - self._probed_at, MAX_SILENCE_PER_PROBE_S))
        self._probed_at = now
        self._unresponsive_s += elapsed_s
        self._unreachable_s += elapsed_s
        if ControlPort.RESPONDING in ports:
            self._unresponsive_s = self._unreachable_s = 0.0
            return False
        if ControlPort.LISTENING in ports:
            self._unreachable_s = 0.0
            return self._unresponsive_s >= HUNG_TIMEOUT_S
        timeout_s = UNREACHABLE_TIMEOUT_S if ControlPort.SILENT in ports else 0.0
        return self._unreachable_s >= timeout_s + ahead * TAKEOVER_STAGGER_S


def should_step_down(router: ActiveRouter, others: Collection[ActiveRouter]) -> bool:
    """Return whether an active router should yield to another. Two routers never both yield."""
    return any(_yields_to(router, other) for other in others)


def _yields_to(router: ActiveRouter, other: ActiveRouter) -> bool:
    if router.catalogue_age_s > other.catalogue_age_s + STALE_CATALOGUE_MARGIN_S:
        return True
    return (
        router.epoch > other.epoch
        and not other.catalogue_age_s > router.catalogue_age_s + STALE_CATALOGUE_MARGIN_S
    )
