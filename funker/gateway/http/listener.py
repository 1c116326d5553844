"""All connections of a gateway's process."""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Callable
from email.utils import formatdate

from funker.gateway.http.connection import Answerer, ClientConnection, Received, ServerState

log = logging.getLogger(__name__)

#: Seconds for clients to move to another gateway, if there is one: each answer closes its
#: connection.
HANDOVER_S = 1
#: Seconds for current requests to finish on shutdown, and for those that didn't to get an error.
GOODBYE_S = 8.0
STOP_S = 0.25
#: The last seconds of `GOODBYE_S`, in which a lone gateway accepts no connections. The next gateway
#: can open the port only when this one has exited.
CLOSED_S = 3
#: Connections that the kernel accepts before the gateway does.
BACKLOG = 2048


class Listener:
    """Accepts connections, checks their timeouts, and shuts down gracefully."""

    def __init__(
        self, handler_for: Callable[[Received], Answerer], *, max_connections: int
    ) -> None:
        self._state = ServerState(handler_for, max_connections)

    async def listen(self, listener: socket.socket) -> asyncio.Server:
        self.look()
        loop = asyncio.get_running_loop()
        return await loop.create_server(
            lambda: ClientConnection(self._state), sock=listener, backlog=BACKLOG
        )

    def look(self) -> None:
        """Check all connections."""
        self._state.date = formatdate(usegmt=True).encode()
        now = time.monotonic()
        for connection in list(self._state.connections):
            connection.look(now)

    async def close(self, server: asyncio.Server, *, has_others: bool) -> None:
        """Finish the current requests, and end all connections.

        `has_others`: clients can move to another gateway before this one refuses connections.
        A lone gateway goes on serving while slow requests finish, so that the port closes late.
        """
        self._state.is_draining = True
        if has_others:
            await asyncio.sleep(HANDOVER_S)
        give_up = time.monotonic() + GOODBYE_S
        self._state.is_closing = True
        current = set(self._state.connections)
        for connection in current:
            connection.leave()
        while not has_others and current & self._state.connections:
            if time.monotonic() >= give_up - CLOSED_S:
                break
            await asyncio.sleep(0.02)
        server.close()
        for connection in list(self._state.connections):
            connection.leave()
        if not await self._have_ended(give_up - time.monotonic()):
            log.warning(
                "%d requests take too long, and end with an error", len(self._state.connections)
            )
            for connection in list(self._state.connections):
                connection.stop()
            await self._have_ended(STOP_S)
        for connection in list(self._state.connections):
            connection.transport.abort()

    async def _have_ended(self, timeout: float) -> bool:
        """Return whether all connections end within `timeout` seconds."""
        until = time.monotonic() + timeout
        while self._state.connections and time.monotonic() < until:
            await asyncio.sleep(0.02)
        return not self._state.connections
