"""A TCP forwarder that lets gateways reach a containerized server that listens only on 127.0.0.1.

A gateway authenticates a connection by first sending the key of a lease (see `leases`). The
forwarder then connects to the server, confirms this with one byte, and relays bytes in both
directions. The confirmation lets a gateway tell a refused connection from a request that the server
may have read.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from typing import Any

#: The length of a lease's key.
KEY_BYTES = 32
#: Sent to the gateway once the server has accepted the connection.
CONNECTED = b"\n"
#: The listen backlog.
BACKLOG = 1024
#: The SO_LINGER value that makes `close` send a TCP reset.
_LINGER_RESET = struct.pack("ii", 1, 0)


class PortForwarder:
    """Listens on `port` in its own thread, and forwards connections that present one of `keys`."""

    def __init__(self, server: tuple[str, int]) -> None:
        self.server = server
        self.keys: set[bytes] = set()
        listener = socket.create_server(("", 0), backlog=BACKLOG)
        self.port = int(listener.getsockname()[1])
        threading.Thread(target=asyncio.run, args=[self._serve(listener)], daemon=True).start()

    async def _serve(self, listener: socket.socket) -> None:
        # asyncio sets TCP_NODELAY on connections only if the socket was made from a descriptor.
        listener = socket.socket(fileno=listener.detach())
        loop = asyncio.get_running_loop()
        async with await loop.create_server(lambda: _GatewaySide(self), sock=listener) as server:
            await server.serve_forever()


class _Side(asyncio.Protocol):
    """One side of a forwarded connection. Relays bytes to the other side, with backpressure."""

    transport: Any
    other: Any = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.other.write(data)

    def pause_writing(self) -> None:
        self.other.pause_reading()

    def resume_writing(self) -> None:
        self.other.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        if self.other is None or self.other.is_closing():
            return
        if error is not None:  # propagate the reset, or a truncated response could look complete
            self.other.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET
            )
        self.other.close()  # flushes buffered bytes first


class _GatewaySide(_Side):
    """The gateway's side, which must send a key first."""

    def __init__(self, forwarder: PortForwarder) -> None:
        self._forwarder = forwarder
        self._key = b""
        self._task: asyncio.Task[None] | None = None

    def data_received(self, data: bytes) -> None:
        if self.other is not None:
            self.other.write(data)
            return
        self._key += data
        if len(self._key) > KEY_BYTES or self._task is not None:
            self.transport.close()
        elif len(self._key) == KEY_BYTES:
            if self._key in self._forwarder.keys:
                self._task = asyncio.create_task(self._connect_upstream())
            else:
                self.transport.close()

    async def _connect_upstream(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            self.other, server = await loop.create_connection(_Side, *self._forwarder.server)
        except OSError:
            self.transport.close()
            return
        server.other = self.transport
        if self.transport.is_closing():
            self.other.close()
        else:
            self.transport.write(CONNECTED)
