"""Reads a request body while the caller is still sending it.

The body arrives over a socket from the main process (`streams.BodyStreams`).
"""

from __future__ import annotations

import io
import socket
from collections.abc import Mapping
from typing import Any, BinaryIO

from funker_runtime.codec.errors import TooLarge
from funker_runtime.codec.stream_cancel import await_stop

#: The size of the read buffer.
BUFFER_SIZE = 64 * 1024


class BrokenOff(Exception):
    """Raised when a streamed body is aborted because its call has ended."""


class _Source(io.RawIOBase):
    def __init__(self, fd: int, *, for_handler: bool) -> None:
        self._socket = socket.socket(fileno=fd)
        self._for_handler = for_handler

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            return self._socket.recv_into(buffer)
        except ConnectionResetError:
            if self._for_handler:
                await_stop()
            raise BrokenOff("the body broke off") from None

    def close(self) -> None:
        self._socket.close()
        super().close()


def open_body(call: Mapping[str, Any], body: bytes, *, for_handler: bool = False) -> BinaryIO:
    """Return a call's body as a file object, whether it is streamed or already complete.

    `for_handler` means that the user's code will read the file.
    """
    if "source" not in call:
        return io.BytesIO(body)
    return io.BufferedReader(_Source(call["source"], for_handler=for_handler), BUFFER_SIZE)


def read_all(call: Mapping[str, Any]) -> tuple[dict[str, Any], bytes]:
    """Buffer a streamed body. Return the call without its socket, and the body.

    Raises `TooLarge` or `BrokenOff`.
    """
    limit = call["outlet"][2]
    with open_body(call, b"") as file:
        body = file.read(limit + 1)
    if len(body) > limit:
        raise TooLarge(f"the body has more than {limit} bytes, the limit of this function")
    return {name: value for name, value in call.items() if name != "source"}, body
