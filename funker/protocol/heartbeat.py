"""What a client knows about its router: whether it is there, which one it is, when to ping.
Pure."""

from __future__ import annotations

from funker.protocol.call_ledger import HOLD_S
from funker.protocol.messages import Ping, Pong
from funker.util.frozen_record import Record

#: Seconds between two PINGs.
PING_S = 0.5
#: Seconds of silence after which a client looks the router's name up and connects again: at first,
#: and at most.
SILENCE_S, LONGEST_SILENCE_S = 2.0, 16.0
#: By how much each PONG shortens a longer patience. From the longest, this takes a minute.
_FADING = 0.98
#: Seconds after which the replica sends ACCEPT. For a shorter call, an additional message would
#: only delay the outcome.
ACCEPT_S = 0.002
#: Seconds for which callers ask a new router for the calls of the router before.
ASKED_S = 5.0
#: Seconds to wait for the ACK of a BYE.
BYE_S = 0.3

NEVER = float("inf")


class Connected(Record):
    """A connection is open. A router may or may not be at the other end."""


class Disconnected(Record):
    """The connection is gone. ZeroMQ makes another one."""


class Refused(Record):
    """The router refuses this process because of a key. ZeroMQ makes no other connection."""

    why: str


class HungUp(Record):
    """The other end broke off the handshake. The router has another key, or is dying. ZeroMQ makes
    another connection."""


ConnectionChange = Connected | Disconnected | Refused | HungUp


class Patience:
    """How many seconds a client waits for a silent router.

    Each vain wait doubles them. Otherwise a router on a busy machine would lose all its clients
    before it can answer them, again and again.
    """

    seconds = SILENCE_S

    def note_silence(self) -> None:
        self.seconds = min(2 * self.seconds, LONGEST_SILENCE_S)

    def note_pong(self) -> None:
        self.seconds = max(_FADING * self.seconds, SILENCE_S)


class RouterPresence:
    """A replica's view of its router. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        #: Whether the connection works.
        self.is_up = False
        #: The number of the current connection. Messages for an earlier one come too late.
        self.link = 0
        #: Whether a router counts on this replica: got a READY, and hasn't acknowledged a BYE.
        self.has_ready = False
        # The id of the router, new with each start.
        self._epoch = ""
        self._stamp = 0
        self._heard_at = 0.0
        self._patience = Patience()
        self._ping_at = 0.0
        # Until when callers ask this router for the calls of the router before.
        self._asked_until = 0.0

    def connected(self, now: float) -> None:
        """Note a new connection. Any router may be at the other end."""
        self.is_up = True
        self._heard_at = now
        self.link += 1
        if self._epoch:  # the next PONG says whether the router is another one
            self._asked_until = NEVER

    def disconnected(self) -> None:
        """Note a failed send, or a dropped connection."""
        self.is_up = False

    def gave_up(self) -> None:
        """Note that the replica drops a connection whose router `is_silent`."""
        self._patience.note_silence()
        self.is_up = False

    @property
    def is_new(self) -> bool:
        """Whether callers may still ask this router for an earlier router's calls to this replica.
        If this router dies too, callers ask the next."""
        return self._heard_at < self._asked_until

    def relies(self, now: float) -> bool:
        """Whether a router may still count on this replica for a call."""
        return self.has_ready and not self.is_gone(now)

    def is_gone(self, now: float) -> bool:
        """Whether no router has spoken for so long that waiting has no use."""
        return now >= self._heard_at + HOLD_S

    def note_heard(self, now: float) -> None:
        self._heard_at = now

    def note_pong(self, pong: Pong, now: float) -> bool:
        """Note a PONG. Returns whether the router needs a READY after a restart, or because the
        router has forgotten the replica."""
        self._patience.note_pong()
        if is_another := self._epoch not in ("", pong.epoch):
            self.has_ready = True
            self._asked_until = now + ASKED_S
        elif self._asked_until == NEVER:
            self._asked_until = 0.0
        self._epoch = pong.epoch
        self._stamp = pong.stamp
        return is_another or not pong.known

    def ping(self, now: float) -> Ping:
        self._ping_at = now + PING_S
        return Ping(number=0, echo=self._stamp)

    def due(self) -> float:
        """When `is_silent` or `is_to_be_asked` changes without further events."""
        silent_at = self._heard_at + self._patience.seconds
        return min(self._ping_at, silent_at) if self.is_up else NEVER

    def is_silent(self, now: float) -> bool:
        return self.is_up and now >= self._heard_at + self._patience.seconds

    def is_to_be_asked(self, now: float) -> bool:
        return self.is_up and now >= self._ping_at
