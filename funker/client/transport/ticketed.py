"""Sends idempotent requests straight to the job service, with a ticket.

- After any failure, the same call goes through the router, within its original deadline. The job
  service may then execute it twice.
- A connection carries one call at a time, and the calling thread does its I/O. Connections outlive
  tickets. A call never waits for a connection that is in use.
- An interrupted call closes its connection, so no call can read another one's reply.
"""

from __future__ import annotations

import socket
import threading
import time
import weakref
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from funker.client.transport.deadlines import with_remaining_deadline
from funker.client.transport.ticket_policy import REPLY_TIMEOUT_S, Ticket, TicketPolicy
from funker.protocol.bypass import pinned_tls
from funker.protocol.bypass.limits import MAX_BYPASS_BODY_BYTES
from funker.protocol.bypass.message_stream import MessageReader, pack
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import MAX_BODY, MAX_HEADER_BYTES, Call, Error, Message, Result

if TYPE_CHECKING:
    from concurrent.futures import Executor

#: Maximum number of a process's connections. Further concurrent calls are routed.
MAX_CONNECTIONS = 8
#: Timeout for connecting, and for the handshake. Short, because the router is an alternative.
CONNECT_TIMEOUT_S = 0.25
#: The most that a TLS record holds.
_READ_BYTES = 16 * 1024
_NO_FUNCTION = "funker.none"


class Ticketed:
    """A process's ticket and connections. `router` is the router's address. Thread-safe."""

    def __init__(self, router: str, max_request: int = MAX_BYPASS_BODY_BYTES) -> None:
        self._router = router
        self._lock = threading.Lock()
        self._policy = TicketPolicy(max_request)
        # Weak references, so that a call that is cancelled before it starts frees its place.
        self._connections: weakref.WeakSet[_Connection] = weakref.WeakSet()
        #: The most recently used connection comes last.
        self._idle: list[_Connection] = []

    def run(self, call: Call, routed: Callable[[Call], Result | Error]) -> Result | Error:
        """Make a call with a ticket if possible, and otherwise with `routed`."""
        started = time.monotonic()
        if reserved := self._reserve(call, started):
            if outcome := self._exchange(call, *reserved):
                return outcome
            call = _remainder(call, started)
        sent_at = time.monotonic()
        return self._keep_ticket(routed(call), sent_at)

    async def run_async(
        self, call: Call, routed: Callable[[Call], Awaitable[Result | Error]], threads: Executor
    ) -> Result | Error:
        """Like `run`. A call with a ticket blocks one of the `threads`."""
        import asyncio  # imported lazily because it takes 25 ms

        started = time.monotonic()
        if reserved := self._reserve(call, started):
            if outcome := await asyncio.wrap_future(
                threads.submit(self._exchange, call, *reserved)
            ):
                return outcome
            call = _remainder(call, started)
        sent_at = time.monotonic()
        return self._keep_ticket(await routed(call), sent_at)

    def _keep_ticket(self, outcome: Result | Error, sent_at: float) -> Result | Error:
        if isinstance(outcome, Result):
            with self._lock:
                self._policy.on_ticket(outcome.ticket, sent_at=sent_at)
        return outcome

    def _reserve(self, call: Call, now: float) -> tuple[Ticket, _Connection] | None:
        """Return a ticket and a connection for the call, or None if it must be routed."""
        with self._lock:
            if (ticket := self._policy.ticket_for(call, now)) is None:
                return None
            for connection in reversed(self._idle):
                if connection.endpoint == ticket.endpoint:
                    self._idle.remove(connection)
                    return ticket, connection
            if len(self._connections) >= MAX_CONNECTIONS:
                if not self._idle:
                    return None
                self._discard(self._idle.pop(0))  # it leads to another job service
            connection = _Connection(ticket.endpoint, self._router)
            self._connections.add(connection)
            return ticket, connection

    def _exchange(
        self, call: Call, ticket: Ticket, connection: _Connection
    ) -> Result | Error | None:
        """Return the call's outcome, or None if the job service has refused it or is silent."""
        was_open = connection.is_open
        reply = None
        try:
            reply = connection.exchange(call.replace(credential=ticket.credential))
        except (OSError, ProtocolError) as error:
            # The job service closes idle connections, which says nothing about new ones.
            if not was_open or isinstance(error, TimeoutError):
                with self._lock:
                    self._policy.on_unreachable(ticket.endpoint, time.monotonic())
        finally:
            with self._lock:
                if reply is None:
                    self._discard(connection)
                else:
                    self._policy.on_reply(ticket.endpoint)
                    self._idle.append(connection)
        return reply if isinstance(reply, Result | Error) else None

    def _discard(self, connection: _Connection) -> None:
        self._connections.discard(connection)
        connection.close()


class _Connection:
    """A connection to a job service, which is dialled on first use."""

    def __init__(self, endpoint: pinned_tls.Endpoint, router: str) -> None:
        self.endpoint = endpoint
        self._router = router
        self._socket: socket.socket | None = None

    @property
    def is_open(self) -> bool:
        return self._socket is not None

    def exchange(self, call: Call) -> Message:
        """Send a call, and return the reply. Raises `OSError` or `ProtocolError`."""
        if self._socket is None:
            check_network(self.endpoint, self._router)
            self._socket = pinned_tls.connect(self.endpoint, timeout_s=CONNECT_TIMEOUT_S)
            self._socket.settimeout(REPLY_TIMEOUT_S)
            if len(call.body or b"") > MAX_BYPASS_BODY_BYTES:
                # Only a connection that has shown a ticket may send this much. The reply is BUSY.
                self.exchange(call.replace(function=_NO_FUNCTION, body=b""))
        self._socket.sendall(pack(call))
        reader = MessageReader((call.max_answer or MAX_BODY) + 2 * MAX_HEADER_BYTES)
        while data := self._socket.recv(_READ_BYTES):
            if messages := reader.messages(data):
                return messages[0]
        raise ConnectionResetError("the job service has closed the connection")

    def close(self) -> None:
        """Close the descriptor without sending anything, so a forked child may do it, too."""
        if self._socket is not None:
            self._socket.close()

    __del__ = close


def check_network(endpoint: pinned_tls.Endpoint, router: str) -> None:
    """Raise `OSError` unless the endpoint is on the network on which this process has its router.

    Elsewhere, as behind the router's published port, the same address belongs to a stranger.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)  # only attached networks
        probe.connect((endpoint.host, endpoint.port))  # sends nothing
        if probe.getsockname()[0] != pinned_tls.own_address(router):
            raise ConnectionError(f"{endpoint.host} isn't on the network of {router}")


def _remainder(call: Call, started: float) -> Call:
    """Return the call with what is left of its deadline, but at least a millisecond."""
    return with_remaining_deadline(call, time.monotonic() - started) or call.replace(deadline_ms=1)
