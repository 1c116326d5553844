"""A replica's connection to this process, which carries the calls of all leases between the two.

The replica responds to each CALL with exactly one of these:

    RESULT  the call is complete
    BUSY    the call hasn't run and won't, so it may be sent to the router
    ACCEPT  the call has started, and the router gets its outcome

BYE is BUSY for all unanswered calls. If the connection breaks, they may have started, so that is
treated like ACCEPT.
"""

from __future__ import annotations

import asyncio
import math
import time
from typing import Protocol

from funker.gateway.leased.leases import TICK_INTERVAL_S
from funker.gateway.leased.reports import Response, SentCall
from funker.protocol.grants.message_stream import pack
from funker.protocol.messages import Accept, Ack, Busy, Bye, Call, Message, Output, Result
from funker.service.tls_listener import GrantConnection

#: How long the connection takes no calls after a BUSY.
BUSY_PAUSE_S = 0.1
#: A connection is aborted if its calls get no response for this long, as after a node's loss.
SILENCE_TIMEOUT_S = 5.0
#: A connection is closed if it is unused for this long. It outlives leases, to save handshakes.
IDLE_TIMEOUT_S = 30.0


class Owner(Protocol):
    def on_lease_accepted(self, accept: Accept, connection: ReplicaConnection) -> None: ...
    def on_response(self, sent: SentCall, response: Response) -> None: ...
    def on_output(self, output: Output, replica: str) -> None: ...


class ReplicaConnection(GrantConnection):
    def __init__(self, owner: Owner) -> None:
        super().__init__()
        self._owner = owner
        #: Empty until the replica has shown a lease.
        self.replica = ""
        self.paused_until = 0.0
        self._unanswered: dict[str, SentCall] = {}
        self._unwritten: list[bytes] = []
        # Counted in ticks, because a stall of this process must not look like the replica's.
        self._silent_ticks = 0

    def __len__(self) -> int:
        return len(self._unanswered)

    def send(self, message: Call, sent: SentCall) -> None:
        """Send a call. All calls of one iteration of the event loop share a write."""
        data = pack(message)
        if not self._unanswered:
            self._silent_ticks = 0
        if not self._unwritten:
            asyncio.get_running_loop().call_soon(self._write)
        self._unwritten.append(data)
        self._unanswered[message.id] = sent

    def _write(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(b"".join(self._unwritten))
        self._unwritten.clear()

    def on_message(self, message: Message) -> None:
        self._silent_ticks = 0
        match message:
            case Result() | Busy() | Accept() if message.id in self._unanswered:
                if type(message) is Busy:
                    self._pause(BUSY_PAUSE_S)
                self._owner.on_response(self._unanswered.pop(message.id), message)
            case Accept():
                self._owner.on_lease_accepted(message, self)
            case Output():
                self._owner.on_output(message, self.replica)
            case Bye(session=session):
                self._pause(math.inf)
                for id in [*self._unanswered]:
                    self._owner.on_response(self._unanswered.pop(id), Busy(id=id))
                self.transport.write(pack(Ack(id=session)))
            case _:
                pass

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._pause(math.inf)
        for id in [*self._unanswered]:
            self._give_up(id)

    def on_tick(self, now: float) -> bool:
        """Check the timeouts. Return whether the connection is still open."""
        self._silent_ticks += 1
        silent_s = (self._silent_ticks - 1) * TICK_INTERVAL_S
        if silent_s >= (SILENCE_TIMEOUT_S if self._unanswered else IDLE_TIMEOUT_S):
            self._pause(math.inf)
            self.transport.abort()
        elif silent_s and self._unanswered:
            self._pause(2 * TICK_INTERVAL_S)
            for id in [id for id, sent in self._unanswered.items() if now >= sent.deadline]:
                self._give_up(id)
        return not self.transport.is_closing()

    def _pause(self, seconds: float) -> None:
        self.paused_until = max(self.paused_until, time.monotonic() + seconds)

    def _give_up(self, id: str) -> None:
        """Leave it to the router to find the call's outcome, or to report it as lost."""
        self._owner.on_response(self._unanswered.pop(id), Accept(id=id, replica=self.replica))
