"""Tracks the peers that last saw this replica as idle, and so need a BYE before it exits. Pure."""

from __future__ import annotations

from funker.protocol.heartbeat import BYE_S
from funker.protocol.messages import Bye
from funker_runtime.events import ROUTER, Send

#: How long after an "idle" PONG a peer may still send a CALL.
PROBE_S = 5.0
#: Expired entries are pruned once more peers than this are tracked.
MANY = 256


class IdlePeers:
    def __init__(self) -> None:
        # When each peer was last sent "idle".
        self._told: dict[bytes, float] = {}
        self._heard_by = 0.0

    def note(self, peer: bytes, now: float) -> None:
        """Record that the replica has reported itself idle to this peer."""
        self._told[peer] = now
        if len(self._told) > MANY:
            self._forget_old(now)

    def forget(self, peer: bytes) -> None:
        """Forget a peer that has disconnected, or no longer expects the replica to be idle."""
        self._told.pop(peer, None)

    def send(self, bye: Bye, now: float) -> list[Send]:
        """Return a BYE for each peer, and start waiting for their acknowledgements."""
        self._forget_old(now)
        self._heard_by = now + BYE_S
        return [Send(peer, bye) for peer in self._told]

    def have_heard(self, now: float) -> bool:
        """Return whether all peers have acknowledged the BYE, or the wait has timed out."""
        if now >= self._heard_by:
            self._told.clear()
        return not self._told

    def due(self) -> float:
        """Return the deadline for acknowledgements, or infinity if none is outstanding."""
        return self._heard_by if self._told else float("inf")

    def _forget_old(self, now: float) -> None:
        self._told = {
            peer: sent_at
            for peer, sent_at in self._told.items()
            if peer == ROUTER or now - sent_at <= PROBE_S
        }
