"""Failure detection: when a caller or replica counts as suspect or lost. Pure.

- A silent replica first becomes *suspect*, and gets no new calls.
- The router sends PINGs to a silent peer. A failed send reveals a broken connection.
- After `LOST_AFTER_S` of silence, or a shorter time with a broken connection, the peer is *lost*.
- Any message revives a peer.

`open_calls.Caller` uses the limits below to decide when a caller's calls may be dispatched.
"""

from __future__ import annotations

from typing import ClassVar

#: A peer that is silent for this long is suspect.
SUSPECT_AFTER_S = 1.5
#: A peer that is silent for this long is lost.
LOST_AFTER_S = 8.0
#: Upper bound of `Call.keep_ms`, the time for which a call continues without its caller.
MAX_DETACHED_S = 3600.0
#: Interval between PINGs to a silent peer.
PROBE_INTERVAL_S = 1.0
#: How long a caller has to reconnect after its connection breaks.
CALLER_RECONNECT_GRACE_S = 1.5
#: How long a replica has to notice a broken connection and reconnect, possibly over a network that
#: has only just recovered.
REPLICA_RECONNECT_GRACE_S = 4.0
#: Interval between liveness checks of all peers.
SWEEP_INTERVAL_S = 0.25
#: A caller's calls may be dispatched until this long after the router sent the last echoed PONG.
ATTACHMENT_TTL_S = 1.5
#: A call that isn't sent within this time of the dispatch decision isn't sent at all. This keeps a
#: router that was suspended from acting on stale decisions.
MAX_SEND_DELAY_S = 0.4
#: Number of recent PONGs per caller whose echo the router accepts.
MAX_TRACKED_PONGS = 8


class Peer:
    """A caller or replica, identified by its ZeroMQ routing id."""

    __slots__ = ("disconnected_at", "last_seen", "peer", "silent_at")
    reconnect_grace_s: ClassVar[float] = CALLER_RECONNECT_GRACE_S

    def __init__(self, peer: bytes, now: float) -> None:
        self.peer = peer
        self.last_seen = now
        #: When the connection was found to be broken. None while it works.
        self.disconnected_at: float | None = None
        #: When the peer was last found to be silent while it had open calls, or joined with calls
        #: as an unknown replica.
        self.silent_at = float("-inf")

    def mark_unreachable(self, now: float) -> None:
        if self.disconnected_at is None:
            self.disconnected_at = now

    def is_suspect(self, now: float) -> bool:
        return self.disconnected_at is not None or now - self.last_seen > SUSPECT_AFTER_S

    def is_lost(self, now: float) -> bool:
        if self.disconnected_at is not None:
            return now - self.disconnected_at > self.reconnect_grace_s
        return now - self.last_seen > LOST_AFTER_S

    def is_ping_due(self, now: float) -> bool:
        """Return True once per `PROBE_INTERVAL_S` of silence, if called on every sweep."""
        silent = now - self.last_seen
        return (
            self.disconnected_at is None
            and silent // PROBE_INTERVAL_S > max(0, silent - SWEEP_INTERVAL_S) // PROBE_INTERVAL_S
        )
