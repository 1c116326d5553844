"""A client's heartbeat: tracks the router's liveness and identity, and when to ping. Pure."""

from __future__ import annotations

from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.messages import Ping, Pong
from funker.util.frozen_record import Record

#: Interval between PINGs.
PING_INTERVAL_S = 0.5
#: Initial timeout after which a client resolves a silent router's name again and reconnects.
SILENCE_TIMEOUT_S = 2.0
#: Upper bound of the silence timeout, which doubles each time it expires.
MAX_SILENCE_TIMEOUT_S = 16.0
#: Each PONG multiplies an increased silence timeout by this factor. Decaying from the maximum to
#: the initial value takes a minute.
_TIMEOUT_DECAY = 0.98
#: A replica sends ACCEPT only for calls that run longer than this. For shorter calls, the extra
#: message would only delay the outcome.
ACCEPT_DELAY_S = 0.002
#: After a failover, how long callers may take to resend their calls to the new router.
RESEND_WINDOW_S = 5.0
#: How long to wait for the ACK of a BYE.
BYE_ACK_TIMEOUT_S = 0.3

NEVER = float("inf")


def next_multiple(now: float, interval_s: float) -> float:
    """Return the next multiple of the interval, which is never more than one interval away.

    A machine's processes share the monotonic clock, so timers that use this fire together. An idle
    process spends most of its CPU time on waking up, and then does that less often.
    """
    return (now // interval_s + 1) * interval_s


class Connected(Record):
    """A connection was established. The peer isn't necessarily a router."""


class Disconnected(Record):
    """The connection was lost. ZeroMQ reconnects automatically."""


class Refused(Record):
    """The router rejected this process's key. ZeroMQ does not reconnect."""

    why: str


class HandshakeAborted(Record):
    """The peer aborted the handshake. ZeroMQ reconnects automatically.

    Either the router's key differs from the expected one, or the router is exiting.
    """


ConnectionChange = Connected | Disconnected | Refused | HandshakeAborted


class SilenceTimeout:
    """The adaptive timeout after which a client reconnects to a silent router.

    The timeout doubles each time it expires. Otherwise a router on an overloaded machine would
    repeatedly lose all its clients before it could reply to them.
    """

    seconds = SILENCE_TIMEOUT_S

    def record_timeout(self) -> None:
        self.seconds = min(2 * self.seconds, MAX_SILENCE_TIMEOUT_S)

    def record_pong(self) -> None:
        self.seconds = max(_TIMEOUT_DECAY * self.seconds, SILENCE_TIMEOUT_S)


class RouterHeartbeat:
    """A replica's view of its router. Times are seconds on a monotonic clock."""

    def __init__(self, *, is_aligned: bool = False) -> None:
        """`is_aligned` is for the controller. The PINGs of many replicas would come in bursts."""
        self._is_aligned = is_aligned
        #: Whether the connection is up.
        self.is_up = False
        #: Sequence number of the current connection. Messages for an earlier one are stale.
        self.link = 0
        #: Whether the replica is registered: a router received READY, and hasn't acknowledged BYE.
        self.is_registered = False
        # The router's id, which changes on every start.
        self._epoch = ""
        self._stamp = 0
        self._last_seen = 0.0
        self._silence_timeout = SilenceTimeout()
        self._ping_at = 0.0
        # End of the period in which callers may resend the previous router's calls to this one.
        self._resend_window_end = 0.0

    def connected(self, now: float) -> None:
        """Record a new connection, which may lead to a different router."""
        self.is_up = True
        self._last_seen = now
        self.link += 1
        if self._epoch:  # the next PONG shows whether the router has changed
            self._resend_window_end = NEVER

    def disconnected(self) -> None:
        """Record a failed send or a dropped connection."""
        self.is_up = False

    def timed_out(self) -> None:
        """Record that the replica dropped the connection because the router `is_silent`."""
        self._silence_timeout.record_timeout()
        self.is_up = False

    @property
    def in_resend_window(self) -> bool:
        """Whether callers may still resend a previous router's calls to this router.

        If this router also dies during that period, callers resend them to the next one.
        """
        return self._last_seen < self._resend_window_end

    def depends_on_replica(self, now: float) -> bool:
        """Return whether a router may still depend on this replica for a call."""
        return self.is_registered and not self.is_gone(now)

    def is_gone(self, now: float) -> bool:
        """Return whether routers have been silent for too long to keep waiting for one."""
        return now >= self._last_seen + OUTCOME_RETENTION_S

    def record_activity(self, now: float) -> None:
        self._last_seen = now

    def record_pong(self, pong: Pong, now: float) -> bool:
        """Record a PONG. Return whether READY must be sent again.

        That is the case if the router has restarted, or no longer has the replica registered.
        """
        self._silence_timeout.record_pong()
        if epoch_changed := self._epoch not in ("", pong.epoch):
            self.is_registered = True
            self._resend_window_end = now + RESEND_WINDOW_S
        elif self._resend_window_end == NEVER:
            self._resend_window_end = 0.0
        self._epoch = pong.epoch
        self._stamp = pong.stamp
        return epoch_changed or not pong.known

    def ping(self, now: float) -> Ping:
        aligned_at = next_multiple(now, PING_INTERVAL_S)
        self._ping_at = aligned_at if self._is_aligned else now + PING_INTERVAL_S
        return Ping(number=0, echo=self._stamp)

    def due(self) -> float:
        """Return when `is_silent` or `is_ping_due` becomes true if nothing else happens."""
        silent_at = self._last_seen + self._silence_timeout.seconds
        return min(self._ping_at, silent_at) if self.is_up else NEVER

    def is_silent(self, now: float) -> bool:
        return self.is_up and now >= self._last_seen + self._silence_timeout.seconds

    def is_ping_due(self, now: float) -> bool:
        return self.is_up and now >= self._ping_at
