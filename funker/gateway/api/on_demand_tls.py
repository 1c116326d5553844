"""The `ask` endpoint of Caddy's on-demand TLS: decides which host names may get a certificate.

Clients can request any host name from Caddy, and CAs rate-limit orders. So before it orders a
certificate or loads a stored one, Caddy sends `GET /?domain=NAME` and expects 200 or an error. The
endpoint has its own port: on the main port, a function with a matching host name could respond
instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from collections.abc import AsyncIterator

from funker.gateway.request.cache_refresh import FunctionCacheRefresher

#: Timeout for reading Caddy's request.
_READ_TIMEOUT_S = 10.0

_domain = re.compile(rb"GET /\?domain=([\w.-]{1,253}) ").match


class CertificateNames:
    """Allows the host names of functions and of the dashboard, and `localhost`."""

    def __init__(self, refresher: FunctionCacheRefresher) -> None:
        self._refresher = refresher

    async def status_for(self, name: str) -> int:
        """Return 200 if `name` is allowed, 404 if not, or 503 if the router is unavailable."""
        # `localhost` is for URLs like https://localhost/function/add.
        if name in ("localhost", self._refresher.cache.dashboard_host):
            return 200
        if name not in self._refresher.cache.hosts and not await self._refresher.refresh():
            return 503
        return 200 if name in self._refresher.cache.hosts else 404

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handle one request, and close the connection."""
        with contextlib.suppress(OSError, EOFError, TimeoutError, asyncio.LimitOverrunError):
            async with asyncio.timeout(_READ_TIMEOUT_S):
                match = _domain(await reader.readuntil(b"\r\n\r\n"))
            status = await self.status_for(match[1].decode().lower()) if match else 400
            writer.write(b"HTTP/1.1 %d\r\nconnection: close\r\ncontent-length: 0\r\n\r\n" % status)
            await writer.drain()
        writer.close()


@contextlib.asynccontextmanager
async def serving(
    listener: socket.socket | None, refresher: FunctionCacheRefresher
) -> AsyncIterator[None]:
    """Serve Caddy's checks on `listener` inside the context. Does nothing if it is None."""
    if listener is None:
        yield
        return
    server = await asyncio.start_server(CertificateNames(refresher).handle, sock=listener)
    try:
        yield
    finally:
        server.close()
