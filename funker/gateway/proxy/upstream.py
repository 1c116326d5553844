"""A connection to an upstream (a replica's web server), which carries one request at a time."""

from __future__ import annotations

import asyncio
import re
import select
import time
from typing import Any, NamedTuple, Protocol

import httptools

from funker.gateway.http.types import SWITCHING_PROTOCOLS, Header

#: Timeout for connecting, including authentication to the replica's port forwarder.
CONNECT_TIMEOUT_S = 5.0
#: The part of that time for a direct connection and its check. The rest is for the port forwarder.
DIRECT_CONNECT_TIMEOUT_S = 1.0
#: The byte with which a port forwarder accepts a key.
_KEY_ACCEPTED = b"\n"
#: Matches a port forwarder's key. No other server takes such a key for a request.
_is_key = re.compile(rb"[0-9a-f]{32}").fullmatch
#: A connection that has been idle for this long is polled for a close before it is reused.
STALE_CHECK_AFTER_S = 0.005


class UpstreamAddress(NamedTuple):
    """The address of an upstream.

    `key` authenticates to the replica's port forwarder. It is empty if there is none.
    With `server_port`, the server also accepts direct connections, which `check_key` verifies.
    """

    host: str
    port: int
    key: bytes
    server_port: int = 0
    check_key: bytes = b""

    @property
    def is_behind_forwarder(self) -> bool:
        """Whether the gateway sends nothing but a key until the host has confirmed that key."""
        keys = (self.key, self.check_key) if self.server_port else (self.key,)
        return all(map(_is_key, keys))


class UpstreamCallbacks(Protocol):
    """Receives the events of an `UpstreamConnection`. Header names are lowercase."""

    def on_head(self, status: int, reason: bytes, headers: list[Header]) -> None: ...
    def on_chunk(self, data: bytes) -> None: ...
    def on_end(self) -> None: ...
    def on_lost(self, *, is_complete: bool, parse_error: str) -> None: ...
    def on_body(self) -> None: ...
    def flush(self) -> None: ...


class UpstreamConnection(asyncio.Protocol):
    """Create with `connect`. `owner` receives the response to the current request."""

    __deletable__ = ("_parser",)  # for mypyc

    transport: Any

    def __init__(self, key: bytes) -> None:
        self.owner: UpstreamCallbacks | None = None
        #: When the last response ended.
        self.idle_since = 0.0
        #: Whether the connection has been upgraded from HTTP to a WebSocket.
        self.is_tunnel = False
        self._key = key
        self.opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        #: Whether the write buffer is full because the upstream reads too slowly.
        self.is_write_paused = False
        self._parser = httptools.HttpResponseParser(self)
        # Embedded servers may end lines with a bare LF. That is safe, as responses are
        # re-serialized.
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)
        # The parse error, if the response is malformed.
        self._parse_error = ""
        self._headers: list[Header] = []
        self._reason = b""
        # Whether the response is complete.
        self._is_response_complete = False
        # Whether the upstream has sent data beyond the end of the response.
        self._has_trailing_data = False
        self._may_switch = False
        self._keeps_alive = True

    @property
    def is_reusable(self) -> bool:
        """Whether the last request was fully sent and the connection can carry another one."""
        if self._has_trailing_data or self.transport.is_closing():
            return False
        return self._keeps_alive and not self.transport.get_write_buffer_size()

    def begin(self, owner: UpstreamCallbacks, data: bytes, *, may_switch: bool) -> None:
        """Send a request, or its first bytes. `may_switch` is true for a WebSocket handshake."""
        self.owner = owner
        self._is_response_complete = False
        self._may_switch = may_switch
        self.transport.write(data)

    def is_stale(self) -> bool:
        """Whether the upstream has closed this idle connection, unnoticed by the event loop."""
        return time.monotonic() >= self.idle_since + STALE_CHECK_AFTER_S and self.is_readable()

    def is_readable(self) -> bool:
        """Whether the socket has data or an EOF that the event loop hasn't read yet."""
        poll = select.poll()
        poll.register(self.transport.get_extra_info("socket").fileno(), select.POLLIN)
        return bool(poll.poll(0))

    # Transport callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        if self._key:
            self.transport.write(self._key)
        else:
            self.opened.set_result(None)

    def data_received(self, data: bytes) -> None:
        if (owner := self.owner) is None:
            if data == _KEY_ACCEPTED and not self.opened.done():
                self.opened.set_result(None)
            else:
                self.transport.abort()  # an unsolicited response
            return
        if self.is_tunnel:
            owner.on_chunk(data)
        else:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                self.is_tunnel = True
                if rest := data[upgrade.args[0] :]:
                    owner.on_chunk(rest)
            except httptools.HttpParserError as error:
                self._parse_error = str(error.__context__ or error)
                self.transport.abort()
                return
        if self._is_response_complete:
            owner.on_end()  # may immediately send the next request on this connection
        else:
            owner.flush()

    def connection_lost(self, error: Exception | None) -> None:
        if not self.opened.done():
            self.opened.set_exception(ConnectionRefusedError())
        if self.owner is not None:
            # A response without a length is delimited by closing the connection (RFC 9112, 6.3).
            names = {name for name, _ in self._headers}
            is_close_delimited = names.isdisjoint((b"content-length", b"transfer-encoding"))
            is_complete = is_close_delimited and error is None and not self._parse_error
            self.owner.on_lost(is_complete=is_complete, parse_error=self._parse_error)
        del self._parser  # a reference cycle

    def pause_writing(self) -> None:
        self.is_write_paused = True

    def resume_writing(self) -> None:
        self.is_write_paused = False
        if self.owner is not None:
            self.owner.on_body()

    # httptools callbacks

    def on_message_begin(self) -> None:
        self._has_trailing_data = self._has_trailing_data or self._is_response_complete
        self._headers = []
        self._reason = b""

    def on_status(self, status: bytes) -> None:
        self._reason += status

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        if name == b"transfer-encoding" and value.strip().lower() != b"chunked":
            raise ValueError("its Transfer-Encoding is not chunked")
        self._headers.append((name, value))

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if not 100 <= status <= 599 or (status == SWITCHING_PROTOCOLS and not self._may_switch):
            raise ValueError(f"unexpected status {status}")
        if self.owner is not None and not self._has_trailing_data:
            self.owner.on_head(status, self._reason, self._headers)

    def on_body(self, body: bytes) -> None:
        if self.owner is not None and not self._has_trailing_data:
            self.owner.on_chunk(body)

    def on_message_complete(self) -> None:
        self._is_response_complete = self._parser.get_status_code() >= 200
        self._keeps_alive = self._parser.should_keep_alive()


async def connect(address: UpstreamAddress) -> UpstreamConnection:
    """Connect to an upstream. Raises `OSError` on failure, in which case no request was sent."""
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        connection = await _try_directly(address) if address.server_port else None
        if connection is None:
            connection = await _open(address.host, address.port, address.key)
    return connection


async def _try_directly(address: UpstreamAddress) -> UpstreamConnection | None:
    """Return a verified connection that bypasses the replica's port forwarder, or None.

    The swarm gives a dead replica's address to other containers, whose servers may have the same
    port. So the check comes after connecting: a replica that has its address then, and had it when
    it granted the reservation, is the one that has accepted the connection.
    """
    connection: UpstreamConnection | None = None
    is_verified = False
    try:
        async with asyncio.timeout(DIRECT_CONNECT_TIMEOUT_S):
            connection = await _open(address.host, address.server_port, b"")
            check = await _open(address.host, address.port, address.check_key)
            check.transport.close()
            is_verified = connection.is_reusable  # the server may have closed it meanwhile
    except OSError, TimeoutError:
        pass
    finally:
        if connection is not None and not is_verified:
            connection.transport.close()
    return connection if is_verified else None


async def _open(host: str, port: int, key: bytes) -> UpstreamConnection:
    """Connect, and wait until the peer has accepted `key`, if there is one."""
    loop = asyncio.get_running_loop()
    _, connection = await loop.create_connection(lambda: UpstreamConnection(key), host, port)
    try:
        await connection.opened
    except BaseException:
        connection.transport.abort()
        raise
    return connection
