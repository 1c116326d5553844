"""Attributes output to the right call when several calls run in one process.

A context variable holds the current call. Tasks and `asyncio.to_thread` inherit it, but threads and
processes that a handler starts don't.
"""

from __future__ import annotations

import io
import os
import socket
import sys
from contextvars import ContextVar
from typing import Any, TextIO, cast

from funker_runtime.invocation import worker_link

#: Maximum bytes of an unterminated line to buffer. Buffering keeps most lines in one message.
_MAX_PARTIAL_LINE_BYTES = 8192


class CallContext:
    """A running call, with its buffered unterminated lines."""

    __slots__ = ("id", "is_finished", "partial_lines", "slot", "streams")

    def __init__(self, slot: int, id: str, streams: Streams | None) -> None:
        self.slot = slot
        self.id = id
        #: None if all of the process's output belongs to this call.
        self.streams = streams
        #: Once set, further output is attributed to no call.
        self.is_finished = False
        self.partial_lines = {1: b"", 2: b""}


current: ContextVar[CallContext | None] = ContextVar("funker_call", default=None)


class Streams:
    """Replaces stdout and stderr, and sends each call's output to the main process."""

    def __init__(self, link: socket.socket) -> None:
        self._link = link
        # Keep references. If a module replaced the streams, garbage collection would otherwise
        # close them along with their descriptors.
        self._text_streams = sys.stdout, sys.stderr = [
            _text_stream(_Stream(self, fd)) for fd in (1, 2)
        ]
        os.register_at_fork(after_in_child=lambda: current.set(None))

    def write(self, context: CallContext, fd: int, data: bytes) -> None:
        lines, line_break, partial_line = (context.partial_lines[fd] + data).rpartition(b"\n")
        if len(partial_line) > _MAX_PARTIAL_LINE_BYTES:
            lines = lines + line_break + partial_line
            line_break = b""
            partial_line = b""
        context.partial_lines[fd] = partial_line
        if lines or line_break:
            self._send(context, fd, lines + line_break)

    def end(self, context: CallContext) -> None:
        """Flush the call's unterminated lines, and stop attributing output to it."""
        context.is_finished = True
        for fd, partial_line in context.partial_lines.items():
            if partial_line:
                self._send(context, fd, partial_line)

    def _send(self, context: CallContext, fd: int, data: bytes) -> None:
        worker_link.send(self._link, {"slot": context.slot, "printed": fd, "id": context.id}, data)


class _Stream(io.RawIOBase):
    def __init__(self, streams: Streams, fd: int) -> None:
        self._streams = streams
        self._fd = fd

    def write(self, data: Any) -> int:
        context = current.get()
        if context is None or context.streams is None or context.is_finished:
            return os.write(self._fd, data)
        self._streams.write(context, self._fd, bytes(data))
        return len(data)

    def fileno(self) -> int:
        return self._fd

    def writable(self) -> bool:
        return True


def _text_stream(stream: _Stream) -> TextIO:
    errors = "backslashreplace" if stream.fileno() == 2 else "replace"
    return io.TextIOWrapper(cast(Any, stream), "utf-8", errors, write_through=True)
