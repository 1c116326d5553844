"""Lets gateways reach a web server in a container, which may listen on 127.0.0.1 alone.

A gateway's connection begins with the key of a visit (`server_visits`). The door then connects to
the server, says so with one byte, and passes bytes both ways. So a gateway can tell a server that
refused the connection from a server that may have read the request.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from typing import Any

#: Bytes of a key, and what the door says once the server has accepted the connection.
KEY = 32
OPEN = b"\n"
#: Connections that may wait for the door.
BACKLOG = 1024
#: Makes `close` reset a connection.
_RESET = struct.pack("ii", 1, 0)


class ServerDoor:
    """Admits connections with a key in `keys`, in a thread of its own. `port` is the door's."""

    def __init__(self, server: tuple[str, int]) -> None:
        self.server = server
        self.keys: set[bytes] = set()
        listener = socket.create_server(("", 0), backlog=BACKLOG)
        self.port = int(listener.getsockname()[1])
        threading.Thread(target=asyncio.run, args=[self._serve(listener)], daemon=True).start()

    async def _serve(self, listener: socket.socket) -> None:
        # From a descriptor: only then does asyncio disable Nagle's algorithm for connections.
        listener = socket.socket(fileno=listener.detach())
        loop = asyncio.get_running_loop()
        async with await loop.create_server(lambda: _Visitor(self), sock=listener) as server:
            await server.serve_forever()


class _Side(asyncio.Protocol):
    """One side of a passage: passes bytes on to the other side."""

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
        if error is not None:  # pass the reset on, or half an answer could look complete
            self.other.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, _RESET
            )
        self.other.close()  # after the last bytes


class _Visitor(_Side):
    """A gateway's side, which has to say a key first."""

    def __init__(self, door: ServerDoor) -> None:
        self._door = door
        self._key = b""
        self._task: asyncio.Task[None] | None = None

    def data_received(self, data: bytes) -> None:
        if self.other is not None:
            self.other.write(data)
            return
        self._key += data
        if len(self._key) > KEY or self._task is not None:
            self.transport.close()
        elif len(self._key) == KEY:
            if self._key in self._door.keys:
                self._task = asyncio.create_task(self._open())
            else:
                self.transport.close()

    async def _open(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            self.other, server = await loop.create_connection(_Side, *self._door.server)
        except OSError:
            self.transport.close()
            return
        server.other = self.transport
        if self.transport.is_closing():
            self.other.close()
        else:
            self.transport.write(OPEN)
