"""Serves a built-in function without the router, to callers that have a ticket.

- Only a routed call earns a ticket, so the router checks each caller's key every few seconds.
- Nothing is kept or acknowledged. After any failure, the caller repeats its call through the
  router, so BUSY doesn't mean here that the call hasn't run.
- A call that exceeds a limit gets BUSY, too. The router then reports the error.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections import Counter

from funker.client.call_encoding import encode_value
from funker.client.transport.ticket_policy import Ticket
from funker.protocol.bypass.limits import MAX_BYPASS_BODY_BYTES
from funker.protocol.bypass.message_stream import pack
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import MAX_HEADER_BYTES, Busy, Call, Error, Message, Result
from funker.service.builtin_function import BuiltinFunction, outcome_of
from funker.service.tickets import TicketIssuer, earns_ticket
from funker.service.tls_listener import BypassConnection, TlsListener

log = logging.getLogger(__name__)

#: Maximum number of connections, each with one call at a time. Leaves file descriptors for the
#: store under the common limit of 1024.
MAX_CONNECTIONS = 512
#: Each connection may buffer a request, so a function with few slots gets fewer.
CONNECTIONS_PER_SLOT = 8
#: A connection is closed after one to two such intervals without a valid ticket.
IDLE_INTERVAL_S = 60.0
#: Delay before another attempt to open the listener.
LISTEN_RETRY_DELAY_S = 10.0


class TicketServer:
    """Issues a function's tickets, and serves the calls that have one. Bound to one event loop."""

    def __init__(
        self,
        function: BuiltinFunction,
        *,
        router: str,
        max_body: int,
        max_request: int = MAX_BYPASS_BODY_BYTES,
    ) -> None:
        """The limits are the router's for bodies and results, and that for a body with a ticket."""
        #: The function to serve through the router. Its results have tickets.
        self.routed = function._replace(handler=self._handle_routed)
        #: The number of calls that were served with a ticket, by outcome: `ok` or an error's code.
        self.outcomes: Counter[str] = Counter()
        self._function = function
        self._router = router
        self._max_body = min(max_body, function.max_body)
        self._max_request = max_request
        self._max_connections = CONNECTIONS_PER_SLOT * function.slots
        self._running: set[asyncio.Task[None]] = set()
        self._issuer = TicketIssuer(secrets.token_bytes(32))
        self._listener: TlsListener | None = None
        self._connections: set[_Connection] = set()
        self._is_needed = asyncio.Event()
        self._is_closed = False
        self._task = asyncio.create_task(self._listen())

    async def close(self, timeout_s: float) -> None:
        """Drain: accept no new calls, and wait up to `timeout_s` for the running ones to finish."""
        self._is_closed = True
        self._task.cancel()
        if self._listener is not None:
            self._listener.close()
        if self._running:
            await asyncio.wait(self._running, timeout=timeout_s)
        for connection in [*self._connections]:
            connection.transport.close()

    async def _listen(self) -> None:
        """Open the listener once a call has earned a ticket, and close idle connections."""
        await self._is_needed.wait()
        while self._listener is None:
            try:
                self._listener = await TlsListener.open(self._router, lambda: _Connection(self))
            except OSError as error:
                log.warning("can't listen for calls with a ticket: %s", error)
                await asyncio.sleep(LISTEN_RETRY_DELAY_S)
        while True:
            await asyncio.sleep(IDLE_INTERVAL_S)
            for connection in [*self._connections]:
                if time.monotonic() - connection.used_at > IDLE_INTERVAL_S:
                    connection.transport.abort()

    async def _handle_routed(self, call: Call) -> object:
        received_at = time.monotonic()
        value = await self._function.handler(call)
        if not earns_ticket(call) or isinstance(value, Result):
            return value
        self._is_needed.set()
        credential = self._issuer.issue(call.caller, received_at=received_at, now=time.monotonic())
        if not credential or self._listener is None or self._is_closed:
            return value
        content_type, body = encode_value(value)
        ticket = Ticket(self._listener.endpoint, credential).encode()
        return Result(id=call.id, content_type=content_type, ticket=ticket, body=body)

    def on_call(self, connection: _Connection, message: Call) -> None:
        """Start a call, or refuse it. Raises `ProtocolError` to close the connection."""
        now = time.monotonic()
        call = self._issuer.authenticate(message, now)
        if call is not None and connection not in self._connections:
            if len(self._connections) >= min(MAX_CONNECTIONS, self._max_connections):
                raise ProtocolError("there are too many connections")
            self._connections.add(connection)
            connection.admit(max_message_bytes=self._max_request + 2 * MAX_HEADER_BYTES)
        if call is None or not self._may_serve(call):
            connection.transport.write(pack(Busy(id=message.id)))
            return
        connection.used_at = now
        connection.task = asyncio.create_task(self._serve(connection, call))
        self._running.add(connection.task)
        connection.task.add_done_callback(self._running.discard)

    def on_closed(self, connection: _Connection) -> None:
        self._connections.discard(connection)

    def _may_serve(self, call: Call) -> bool:
        return (
            not self._is_closed
            and call.function == self._function.name
            and call.idempotent
            and len(call.body or b"") <= min(self._max_body, self._max_request)
            and len(self._running) < self._function.slots
        )

    async def _serve(self, connection: _Connection, call: Call) -> None:
        outcome = await outcome_of(self._function, call)
        reply: Message = outcome
        if isinstance(outcome, Error):
            reply = outcome.replace(function=outcome.function or call.function)
            self.outcomes[outcome.code] += 1
        elif len(outcome.body or b"") <= min(self._max_body, call.max_answer or self._max_body):
            self.outcomes["ok"] += 1
        else:
            reply = Busy(id=call.id)
        connection.task = None
        connection.transport.write(pack(reply))


class _Connection(BypassConnection):
    def __init__(self, server: TicketServer) -> None:
        super().__init__()
        self._server = server
        #: The running call.
        self.task: asyncio.Task[None] | None = None
        #: When the last call was accepted.
        self.used_at = time.monotonic()

    def on_message(self, message: Message) -> None:
        # Unread replies must not pile up.
        is_busy = self.task is not None or self.transport.get_write_buffer_size() > 0
        if is_busy or not isinstance(message, Call):
            raise ProtocolError("expected one CALL at a time")
        self._server.on_call(self, message)

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._server.on_closed(self)
        if self.task is not None:
            self.task.cancel()
