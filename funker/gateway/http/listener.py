"""All connections of a gateway's process."""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from email.utils import formatdate

from funker.gateway.http.connection import Answerer, ClientConnection, Received
from funker.gateway.http.cycle import Conversation, Handle
from funker.gateway.proxy.dispatch import WebRequests
from funker.gateway.proxy.proxy_request import Exchange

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


class Front:
    """Gets each request answered: by a function's web server, or else by `handle`.

    At most `most` connections are open. Further ones are closed at once.
    """

    def __init__(self, web: WebRequests, handle: Handle, *, most: int) -> None:
        self.connections: set[ClientConnection] = set()
        self.most = most
        #: Whether clients have to move to another gateway, and whether all connections end.
        self.is_leaving = self.is_closing = False
        self.date = b""
        self._web, self._handle = web, handle

    def answerer(self, received: Received) -> Answerer:
        return self.exchange(received) or self.conversation(received)

    def exchange(self, received: Received) -> Exchange | None:
        """Return a request to a web server, or None if the request is for something else."""
        return self._web.exchange(received)

    def conversation(self, received: Received) -> Conversation:
        return Conversation(received, self._handle)

    async def listen(self, listener: socket.socket) -> asyncio.Server:
        self.look()
        loop = asyncio.get_running_loop()
        return await loop.create_server(
            lambda: ClientConnection(self), sock=listener, backlog=BACKLOG
        )

    def look(self) -> None:
        """Check all connections."""
        self.date = formatdate(usegmt=True).encode()
        now = time.monotonic()
        for connection in list(self.connections):
            connection.look(now)

    async def close(self, server: asyncio.Server, *, has_others: bool) -> None:
        """Finish the current requests, and end all connections.

        `has_others`: clients can move to another gateway before this one refuses connections.
        A lone gateway goes on serving while slow requests finish, so that the port closes late.
        """
        self.is_leaving = True
        if has_others:
            await asyncio.sleep(HANDOVER_S)
        give_up = time.monotonic() + GOODBYE_S
        self.is_closing = True
        current = set(self.connections)
        for connection in current:
            connection.leave()
        while not has_others and current & self.connections:
            if time.monotonic() >= give_up - CLOSED_S:
                break
            await asyncio.sleep(0.02)
        server.close()
        for connection in list(self.connections):
            connection.leave()
        if not await self._have_ended(give_up - time.monotonic()):
            log.warning("%d requests take too long, and end with an error", len(self.connections))
            for connection in list(self.connections):
                connection.stop()
            await self._have_ended(STOP_S)
        for connection in list(self.connections):
            connection.transport.abort()

    async def _have_ended(self, timeout: float) -> bool:
        """Return whether all connections end within `timeout` seconds."""
        until = time.monotonic() + timeout
        while self.connections and time.monotonic() < until:
            await asyncio.sleep(0.02)
        return not self.connections
