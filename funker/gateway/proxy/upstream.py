"""A connection to a function's web server: sends requests one at a time, and reads the answers."""

from __future__ import annotations

import asyncio
import select
import time
from typing import Any, NamedTuple, Protocol

import httptools

from funker.gateway.http.types import SWITCHING, Header

#: Seconds for the server to accept a connection.
CONNECT_S = 5.0
#: Seconds without a request after which the connection is checked before the next one.
LOOK_S = 0.005


class ServerAddress(NamedTuple):
    """Where a server is. `key` opens the door of a replica in a container; empty: no door."""

    host: str
    port: int
    key: bytes


class Answered(Protocol):
    """Gets the answer to a request, piece by piece. Names of headers are in lower case."""

    def on_head(self, status: int, reason: bytes, headers: list[Header]) -> None: ...
    def on_part(self, data: bytes) -> None: ...
    def on_end(self) -> None: ...
    def on_lost(self, *, is_whole: bool, problem: str) -> None: ...
    def on_body(self) -> None: ...
    def flush(self) -> None: ...


class ServerConnection(asyncio.Protocol):
    """Use `connect`. `owner` gets the answer to the present request."""

    transport: Any

    def __init__(self, key: bytes) -> None:
        self.owner: Answered | None = None
        #: When the last answer ended.
        self.unused_since = 0.0
        #: Whether the server has left HTTP, for a WebSocket.
        self.is_tunnel = False
        self._key = key
        self.opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        #: Whether the server reads more slowly than its request comes.
        self.is_slow = False
        self._parser = httptools.HttpResponseParser(self)
        # Small devices end their lines like this. The client gets other line ends anyway.
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)
        # Why the answer can't be read.
        self._problem = ""
        self._headers: list[Header] = []
        self._reason = b""
        # Whether the answer is complete, and whether more followed.
        self._is_whole = self._has_more = self._may_switch = False
        self._keeps_alive = True

    @property
    def is_reusable(self) -> bool:
        """Whether the server has read the last request, and can have another one."""
        if self._has_more or self.transport.is_closing():
            return False
        return self._keeps_alive and not self.transport.get_write_buffer_size()

    def begin(self, owner: Answered, data: bytes, *, may_switch: bool) -> None:
        """Send a request, or its beginning. `may_switch`: the request asks for a WebSocket."""
        self.owner = owner
        self._is_whole = False
        self._may_switch = may_switch
        self.transport.write(data)

    def has_news(self) -> bool:
        """Whether the server has closed an unused connection, though the event loop hasn't
        noticed."""
        return time.monotonic() >= self.unused_since + LOOK_S and self.is_readable()

    def is_readable(self) -> bool:
        """Whether the server has sent something that the event loop hasn't read."""
        poll = select.poll()
        poll.register(self.transport.get_extra_info("socket").fileno(), select.POLLIN)
        return bool(poll.poll(0))

    # From the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        if self._key:
            self.transport.write(self._key)
        else:
            self.opened.set_result(None)

    def data_received(self, data: bytes) -> None:
        if (owner := self.owner) is None:
            if self.opened.done():
                self.transport.abort()  # an answer without a request
            else:
                self.opened.set_result(None)  # the door has opened
            return
        if self.is_tunnel:
            owner.on_part(data)
        else:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                self.is_tunnel = True
                if rest := data[upgrade.args[0] :]:
                    owner.on_part(rest)
            except httptools.HttpParserError as error:
                self._problem = str(error.__context__ or error)
                self.transport.abort()
                return
        if self._is_whole:
            owner.on_end()  # the next request may follow at once
        else:
            owner.flush()

    def connection_lost(self, error: Exception | None) -> None:
        if not self.opened.done():
            self.opened.set_exception(ConnectionRefusedError())
        if self.owner is not None:
            # An answer without a length ends with the connection.
            names = {name for name, _ in self._headers}
            has_end = names.isdisjoint((b"content-length", b"transfer-encoding"))
            is_whole = has_end and error is None and not self._problem
            self.owner.on_lost(is_whole=is_whole, problem=self._problem)

    def pause_writing(self) -> None:
        self.is_slow = True

    def resume_writing(self) -> None:
        self.is_slow = False
        if self.owner is not None:
            self.owner.on_body()

    # From the parser

    def on_message_begin(self) -> None:
        self._has_more = self._has_more or self._is_whole
        self._headers = []
        self._reason = b""

    def on_status(self, status: bytes) -> None:
        self._reason += status

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        if name == b"transfer-encoding" and value.strip().lower() != b"chunked":
            raise ValueError("it has another Transfer-Encoding than chunked")
        self._headers.append((name, value))

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if not 100 <= status <= 599 or (status == SWITCHING and not self._may_switch):
            raise ValueError(f"it has the status {status}")
        if self.owner is not None and not self._has_more:
            self.owner.on_head(status, self._reason, self._headers)

    def on_body(self, body: bytes) -> None:
        if self.owner is not None and not self._has_more:
            self.owner.on_part(body)

    def on_message_complete(self) -> None:
        self._is_whole = self._parser.get_status_code() >= 200
        self._keeps_alive = self._parser.should_keep_alive()


async def connect(address: ServerAddress) -> ServerConnection:
    """Raises `OSError` if the server refuses the connection. Then no request was sent."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(CONNECT_S):
        _, connection = await loop.create_connection(
            lambda: ServerConnection(address.key), address.host, address.port
        )
        try:
            await connection.opened
        except BaseException:
            connection.transport.abort()
            raise
    return connection
