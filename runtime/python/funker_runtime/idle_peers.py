"""Tracks the peers that last saw this replica as idle, and so need a BYE before it exits. Pure."""

from __future__ import annotations

from funker.protocol.heartbeat import BYE_ACK_TIMEOUT_S
from funker.protocol.messages import Bye
from funker_runtime.events import ROUTER, Send

#: How long after an "idle" PONG a peer may still send a CALL.
IDLE_PEER_TTL_S = 5.0
#: Expired entries are pruned once more peers than this are tracked.
PRUNE_THRESHOLD = 256


class IdlePeers:
    def __init__(self) -> None:
        # When each peer was last sent "idle".
        self._idle_sent_at: dict[bytes, float] = {}
        self._ack_deadline = 0.0

    def record(self, peer: bytes, now: float) -> None:
        """Record that the replica has reported itself idle to this peer."""
        self._idle_sent_at[peer] = now
        if len(self._idle_sent_at) > PRUNE_THRESHOLD:
            self._prune(now)

    def forget(self, peer: bytes) -> None:
        """Forget a peer that has disconnected, or no longer expects the replica to be idle."""
        self._idle_sent_at.pop(peer, None)

    def send_bye(self, bye: Bye, now: float) -> list[Send]:
        """Return a BYE for each peer, and start waiting for their acknowledgements."""
        self._prune(now)
        self._ack_deadline = now + BYE_ACK_TIMEOUT_S
        return [Send(peer, bye) for peer in self._idle_sent_at]

    def all_acknowledged(self, now: float) -> bool:
        """Return whether all peers have acknowledged the BYE, or the wait has timed out."""
        if now >= self._ack_deadline:
            self._idle_sent_at.clear()
        return not self._idle_sent_at

    def due(self) -> float:
        """Return the deadline for acknowledgements, or infinity if none is outstanding."""
        return self._ack_deadline if self._idle_sent_at else float("inf")

    def _prune(self, now: float) -> None:
        self._idle_sent_at = {
            peer: sent_at
            for peer, sent_at in self._idle_sent_at.items()
            if peer == ROUTER or now - sent_at <= IDLE_PEER_TTL_S
        }
