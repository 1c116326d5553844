"""When a caller or replica counts as silent or lost. Pure.

- A silent replica is *suspect* first, and gets no new calls.
- After more silence the router sends a PING. A broken connection shows when a message can't be
  sent.
- After `LOST_S` seconds, or a short time with a broken connection, the peer is *lost*.
- Any message brings a peer back.

Only this module decides when a caller's calls may be handed out: see `Caller`.
"""

from __future__ import annotations

from typing import ClassVar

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
