"""When a caller or replica counts as silent or lost. Pure.

- A silent replica is *suspect* first, and gets no new calls.
- After more silence the router sends a PING. A broken connection shows when a message can't be
  sent.
- After `LOST_S` seconds, or a short time with a broken connection, the peer is *lost*.
- Any message brings a peer back.

Only this module decides when a caller's calls may be handed out: see `Caller`.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from funker.router.core.state.open_calls import OpenCall

#: Seconds of silence after which a replica is suspect, and after which a peer is lost.
SUSPECT_S, LOST_S = 1.5, 8.0
#: Longest time in seconds for which calls may go on without their caller.
KEEP_MAX_S = 3600.0
#: Seconds of silence between two PINGs.
PROBE_S = 1.0
#: Seconds for a caller to reconnect.
RETURN_S = 1.5
#: Seconds for a replica to notice a broken connection and to connect again, perhaps over a network
#: that was just repaired.
REJOIN_S = 4.0
#: Seconds between two checks of all peers.
SWEEP_S = 0.25
#: Seconds after sending a PONG in which the caller's calls may be handed out.
DISPATCH_S = 1.5
#: Seconds between the decision to hand out a call and the last moment to send it. A router that was
#: suspended must not continue where it stopped.
LATE_S = 0.4
#: PONGs per caller that the router remembers until their echo.
PONGS = 8


class Peer:
    """A caller or replica, by its ZeroMQ routing id."""

    __slots__ = ("gone_at", "heard_at", "peer", "silent_at")
    return_s: ClassVar[float] = RETURN_S

    def __init__(self, peer: bytes, now: float) -> None:
        self.peer = peer
        self.heard_at = now
        #: When the connection was found broken; None: the connection works.
        self.gone_at: float | None = None
        #: When the peer was last found silent in spite of open calls.
        self.silent_at = float("-inf")

    def unreachable(self, now: float) -> None:
        if self.gone_at is None:
            self.gone_at = now

    def is_suspect(self, now: float) -> bool:
        return self.gone_at is not None or now - self.heard_at > SUSPECT_S

    def is_lost(self, now: float) -> bool:
        if self.gone_at is not None:
            return now - self.gone_at > self.return_s
        return now - self.heard_at > LOST_S

    def is_to_be_asked(self, now: float) -> bool:
        """Return True once in each `PROBE_S` of silence, for a check every `SWEEP_S`."""
        silent = now - self.heard_at
        return self.gone_at is None and silent // PROBE_S > max(0, silent - SWEEP_S) // PROBE_S


class Caller(Peer):
    """A peer with calls. The router hands out calls only while their caller is attached.

    A caller is attached while it echoes this router's PONGs: until `DISPATCH_S` after the router
    sent the last echoed PONG. The router sends a call within `LATE_S` of handing it out, or not at
    all. The caller turns to another router later than that. So no call runs on two routers, and the
    next router finds complete notes.
    """

    __slots__ = ("_attached_until", "_keep_s", "_pongs", "calls", "stalled", "would_serve")

    def __init__(self, peer: bytes, now: float) -> None:
        super().__init__(peer, now)
        self.calls: dict[str, OpenCall] = {}
        # Seconds for which the calls go on without their caller.
        self._keep_s = 0.0
        #: Calls that could have been handed out while the caller was silent. They go first
        #: afterwards.
        self.stalled: dict[str, OpenCall] = {}
        #: The function of a replica that was refused because of its key.
        self.would_serve = ""
        # When each PONG without an echo was sent, by stamp.
        self._pongs: OrderedDict[int, float] = OrderedDict()
        self._attached_until = float("-inf")

    def take(self, call: OpenCall) -> None:
        self.calls[call.id] = call
        self._keep_s = max(self._keep_s, min(call.message.keep_ms / 1000, KEEP_MAX_S))

    def is_away(self, now: float) -> bool:
        """Return whether the calls go on without their caller, if they may."""
        return super().is_lost(now)

    def is_lost(self, now: float) -> bool:
        return super().is_lost(now - self._keep_s)

    def is_attached(self, now: float) -> bool:
        return self._attached_until > now and self.gone_at is None

    def note_pong(self, stamp: int, now: float) -> None:
        self._pongs[stamp] = now
        if len(self._pongs) > PONGS:
            self._pongs.popitem(last=False)

    def note_echo(self, stamp: int) -> bool:
        """Accept the echo of a PONG. Return False if the caller wasn't sent this PONG lately."""
        sent_at = self._pongs.get(stamp)
        if sent_at is None:
            return False
        self._attached_until = max(self._attached_until, sent_at + DISPATCH_S)
        return True


class Callers(dict[bytes, Caller]):
    def meet(self, peer: bytes, now: float) -> Caller:
        if peer not in self:
            self[peer] = Caller(peer, now)
        return self[peer]
