"""Accepts and tracks the client connections of one gateway process."""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Coroutine
from email.utils import formatdate

from funker.gateway.http.connection import (
    ClientConnection,
    IncomingRequest,
    RequestHandler,
    ServerState,
)

log = logging.getLogger(__name__)

#: How long a gateway keeps serving after shutdown begins if there are other gateways. Responses
#: carry `Connection: close` meanwhile, so that clients move to them.
SHUTDOWN_DELAY_S = 1
#: How long in-flight requests may take to finish on shutdown.
GRACEFUL_SHUTDOWN_TIMEOUT_S = 8.0
#: They get this much more time if another gateway serves, because waiting then causes no outage.
SHUTDOWN_EXTENSION_S = 22.0
#: Time for sending error responses to the requests that haven't finished by then.
FORCED_SHUTDOWN_TIMEOUT_S = 0.25
#: A sole gateway stops accepting connections this long before `GRACEFUL_SHUTDOWN_TIMEOUT_S` ends,
#: and no earlier, because its successor can bind the port only after it has exited.
STOP_ACCEPTING_LEAD_S = 3
#: Length of the kernel's queue of connections that haven't been accepted yet.
BACKLOG = 2048

#: Returns once another gateway serves.
WaitForOther = Callable[[], Coroutine[None, None, None]]


class Listener:
    """Accepts connections, checks their timeouts, and shuts down gracefully."""

    def __init__(
        self,
        handler_for: Callable[[IncomingRequest], RequestHandler],
        *,
        max_connections: int,
        on_request_end: Callable[[IncomingRequest], None] | None = None,
        allows_pauses: bool = False,
    ) -> None:
        """The arguments are those of `ServerState`."""
        self._state = ServerState(
            handler_for, max_connections, on_request_end, allows_pauses=allows_pauses
        )

    async def listen(self, listener: socket.socket) -> asyncio.Server:
        self.on_tick()
        loop = asyncio.get_running_loop()
        return await loop.create_server(
            lambda: ClientConnection(self._state), sock=listener, backlog=BACKLOG
        )

    def on_tick(self) -> None:
        """Update the `Date` header, and check the timeouts of all connections."""
        self._state.date = formatdate(usegmt=True).encode()
        now = time.monotonic()
        for connection in list(self._state.connections):
            connection.on_tick(now)

    async def close(
        self,
        server: asyncio.Server,
        *,
        has_others: bool,
        wait_for_other: WaitForOther | None = None,
    ) -> None:
        """Shut down gracefully: finish in-flight requests, then close all connections.

        With `has_others`, clients get time to move to another gateway before this one refuses
        connections. A sole gateway keeps accepting while slow requests finish, to minimize
        downtime. Requests get `SHUTDOWN_EXTENSION_S` more if `wait_for_other` returns in time.
        """
        self._state.is_draining = True
        if has_others:
            await asyncio.sleep(SHUTDOWN_DELAY_S)
        deadline = time.monotonic() + GRACEFUL_SHUTDOWN_TIMEOUT_S
        self._state.is_closing = True
        draining = set(self._state.connections)
        for connection in draining:
            connection.shutdown()
        while not has_others and draining & self._state.connections:
            if time.monotonic() >= deadline - STOP_ACCEPTING_LEAD_S:
                break
            await asyncio.sleep(0.02)
        server.close()
        for connection in list(self._state.connections):
            connection.shutdown()
        if not await self._wait_for_requests(deadline, wait_for_other):
            log.warning(
                "graceful shutdown timed out, so %d requests fail", len(self._state.connections)
            )
            for connection in list(self._state.connections):
                connection.stop()
            await self._wait_closed(FORCED_SHUTDOWN_TIMEOUT_S)
        for connection in list(self._state.connections):
            connection.transport.abort()

    async def _wait_for_requests(
        self, deadline: float, wait_for_other: WaitForOther | None
    ) -> bool:
        """Wait until the deadline, or its extension. Return whether all requests have finished."""
        if wait_for_other is None:
            return await self._wait_closed(deadline - time.monotonic())
        other = asyncio.create_task(wait_for_other())
        try:
            if await self._wait_closed(deadline - time.monotonic()):
                return True
            return other.done() and await self._wait_closed(SHUTDOWN_EXTENSION_S)
        finally:
            other.cancel()

    async def _wait_closed(self, timeout: float) -> bool:
        """Wait up to `timeout` seconds for all connections to close. Return whether they did."""
        deadline = time.monotonic() + timeout
        while self._state.connections and time.monotonic() < deadline:
            await asyncio.sleep(0.02)
        return not self._state.connections
