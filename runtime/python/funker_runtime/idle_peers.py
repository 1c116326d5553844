"""The peers that may call after «idle», and so have to hear a BYE. Pure."""

from __future__ import annotations

from funker.protocol.heartbeat import BYE_S
from funker.protocol.messages import Bye
from funker_runtime.events import ROUTER, Send

#: Seconds for a peer to call after «idle».
PROBE_S = 5.0
#: The number of peers from which to forget old ones.
MANY = 256


class IdlePeers:
    def __init__(self) -> None:
        # The time of each peer's last «idle».
        self._told: dict[bytes, float] = {}
        self._heard_by = 0.0

    def note(self, peer: bytes, now: float) -> None:
        """Note an «idle» for this peer."""
        self._told[peer] = now
        if len(self._told) > MANY:
            self._forget_old(now)

    def forget(self, peer: bytes) -> None:
        """Forget a peer that knows better, or has disconnected."""
        self._told.pop(peer, None)

    def send(self, bye: Bye, now: float) -> list[Send]:
        """Tell all peers that the replica takes no more calls."""
        self._forget_old(now)
        self._heard_by = now + BYE_S
        return [Send(peer, bye) for peer in self._told]

    def have_heard(self, now: float) -> bool:
        """Return whether all peers have acknowledged the BYE, or had time to."""
        if now >= self._heard_by:
            self._told.clear()
        return not self._told

    def due(self) -> float:
        """When to stop waiting for acknowledgements."""
        return self._heard_by if self._told else float("inf")

    def _forget_old(self, now: float) -> None:
        self._told = {
            peer: at for peer, at in self._told.items() if peer == ROUTER or now - at <= PROBE_S
        }
