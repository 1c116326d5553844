"""The connection to the router. It is outbound, so the replica needs no open port."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator

from funker.protocol.connection import Connection
from funker.protocol.heartbeat import Connected
from funker.protocol.key_files import Keys
from funker_runtime.events import ROUTER, Event, Received, RouterConnected

#: Maximum interval between connection attempts. Each attempt resolves the router's name again.
RECONNECT_MAX_MS = 500
#: A refused handshake is logged only after this many refusals.
REFUSALS_BEFORE_WARNING = 5


class RouterConnection(Connection):
    """A `Connection` that yields the replica's events. Raises the same errors as `Connection`."""

    # Zero-copy threshold, in bytes. The replica already keeps a result's chunks for retransmission,
    # and ZeroMQ's queue would otherwise hold a second copy for each slow caller.
    zero_copy_threshold = 64 * 1024

    def __init__(self, address: str, *, keys: Keys | None) -> None:
        super().__init__(
            address,
            # The routing id is a secret: a peer that knew it could impersonate this replica.
            name=b"R" + os.urandom(8).hex().encode(),
            keys=keys,
            reconnect_max_ms=RECONNECT_MAX_MS,
            immediate=True,
        )
        self._refusal_logged = False

    def wakeup(self) -> float:
        """Return the latest time at which `events` must be called."""
        return self.dial_at

    def events(self, ready: dict[object, int]) -> Iterator[Event]:
        """Yield the pending events, given the result of a poll."""
        changes = self.changes() if self.monitor in ready else []
        if (
            changes
            and self.refusal
            and not 0 < self.refusals < REFUSALS_BEFORE_WARNING
            and not self._refusal_logged
        ):
            # Log this once. Nothing else in the replica reports it.
            self._refusal_logged = True
            warning = f"the router {self.address} refuses this replica: {self.refusal}"
            print(f"funker: {warning}", file=sys.stderr, flush=True)
        if changes or self.dealer in ready:
            # Deliver the previous connection's messages first, so that the next READY lists every
            # call in this replica.
            for message in self.messages():
                yield Received(ROUTER, message)
        if Connected() in changes:
            yield RouterConnected()
        if time.monotonic() >= self.dial_at:
            self.redial()
