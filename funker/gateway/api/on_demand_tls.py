"""Tells Caddy which host names may have a certificate.

Clients can ask Caddy for any host name, and certifiers limit the orders. So before Caddy orders a
certificate or loads a stored one, Caddy sends `GET /?domain=NAME` to this port, and expects 200 or
an error. The port has no other use: a function with the right host name could otherwise answer for
the gateway.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from collections.abc import AsyncIterator

from funker.gateway.request.cache_refresh import FunctionList

#: Seconds for a question to arrive.
_QUESTION_S = 10.0

_domain = re.compile(rb"GET /\?domain=([\w.-]{1,253}) ").match


class CertificateNames:
    """The host names of functions and of the page, and `localhost`."""

    def __init__(self, functions: FunctionList) -> None:
        self._functions = functions

    async def status_for(self, name: str) -> int:
        """Return the HTTP status that answers Caddy."""
        # `localhost` is for URLs like https://localhost/function/add.
        if name in ("localhost", self._functions.directory.page_host):
            return 200
        if name not in self._functions.directory.hosts and not await self._functions.read_again():
            return 503
        return 200 if name in self._functions.directory.hosts else 404

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer one question, and close the connection."""
        with contextlib.suppress(OSError, EOFError, TimeoutError, asyncio.LimitOverrunError):
            async with asyncio.timeout(_QUESTION_S):
                question = _domain(await reader.readuntil(b"\r\n\r\n"))
            status = await self.status_for(question[1].decode().lower()) if question else 400
            writer.write(b"HTTP/1.1 %d\r\nconnection: close\r\ncontent-length: 0\r\n\r\n" % status)
            await writer.drain()
        writer.close()


@contextlib.asynccontextmanager
async def answering(listener: socket.socket | None, functions: FunctionList) -> AsyncIterator[None]:
    """Answer Caddy's questions at this socket, if there is one."""
    if listener is None:
        yield
        return
    server = await asyncio.start_server(CertificateNames(functions).answer, sock=listener)
    try:
        yield
    finally:
        server.close()
