"""The connection to the router. The replica connects, and needs no open port."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator

from funker.protocol.connection import Connection
from funker.protocol.heartbeat import Connected
from funker.protocol.key_files import Keys
from funker_runtime.events import ROUTER, Event, Received, RouterConnected

#: The longest time between two tries to connect, in milliseconds. Each try looks the name up again.
RECONNECT_MAX_MS = 500
#: Refusals before the log mentions them.
PATIENCE = 5


class RouterConnection(Connection):
    """A connection with the replica's events. Raises like `Connection`."""

    # The replica itself keeps the parts of an answer for the caller. ZeroMQ's queue would hold
    # another copy for each slow caller.
    shares_from = 64 * 1024

    def __init__(self, address: str, *, keys: Keys | None) -> None:
        super().__init__(
            address,
            # Secret: a peer with this name could take the replica's place.
            name=b"R" + os.urandom(8).hex().encode(),
            keys=keys,
            reconnect_max_ms=RECONNECT_MAX_MS,
            immediate=True,
        )
        self._complained = False

    def wakeup(self) -> float:
        """When `events` has something to do at the latest."""
        return self.dial_at

    def events(self, ready: dict[object, int]) -> Iterator[Event]:
        """Return what happened, given a poll's result."""
        changes = self.changes() if self.monitor in ready else []
        if changes and self.refusal and not 0 < self.refusals < PATIENCE and not self._complained:
            # Only once: nothing else here reports this.
            self._complained = True
            about = f"the router {self.address} won't have this replica: {self.refusal}"
            print(f"funker: {about}", file=sys.stderr, flush=True)
        if changes or self.dealer in ready:
            # Messages of the previous connection first: then the next READY names all calls in this
            # replica.
            for message in self.messages():
                yield Received(ROUTER, message)
        if Connected() in changes:
            yield RouterConnected()
        if time.monotonic() >= self.dial_at:
            self.redial()
