"""Streams large request bodies with backpressure, using one thread per body."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any

#: Bytes to read and send at a time.
CHUNK_BYTES = 64 * 1024


class BodyPump:
    """Reads a body within the flow control window, starting at the first `admit`.

    `send(data, last)` sends a chunk. `abort()` cancels the call after a read error.
    """

    def __init__(
        self,
        chunks: Iterable[bytes],
        *,
        send: Callable[[bytes, bool], None],
        abort: Callable[[], None],
    ) -> None:
        #: The exception that reading the body raised.
        self.error: Exception | None = None
        self._chunks = chunks
        self._send = send
        self._abort = abort
        self._window_end = 0
        self._changed = threading.Condition()
        self._is_stopped = False
        self._thread: threading.Thread | None = None

    def admit(self, window_end: int) -> None:
        """Allow reading up to the byte offset `window_end`."""
        with self._changed:
            self._window_end = window_end
            self._changed.notify()
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="funker-body", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def _run(self) -> None:
        offset = 0
        try:
            for data in split_chunks(self._chunks):
                with self._changed:
                    self._changed.wait_for(
                        lambda at=offset: at < self._window_end or self._is_stopped  # type: ignore[misc]
                    )
                if self._is_stopped:
                    return
                self._send(data, False)
                offset += len(data)
            self._send(b"", True)
        except Exception as error:  # noqa: BLE001 - re-raised to the caller
            self.error = error
            self._abort()


def split_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Split chunks so that each fits into a message."""
    for chunk in chunks:
        for start in range(0, len(chunk), CHUNK_BYTES):
            yield chunk[start : start + CHUNK_BYTES]


def read(value: Any, limit: int) -> tuple[bytes, Iterator[bytes] | None]:
    """Read a file or an iterator over bytes. Raises `TypeError` for text.

    Returns (data, None) if it fits into `limit` bytes, and otherwise (b"", an iterator over all of
    its chunks).
    """
    chunks = iter(lambda: value.read(CHUNK_BYTES), b"") if hasattr(value, "read") else iter(value)
    buffered: list[bytes] = []
    size = 0
    for chunk in chunks:
        if not isinstance(chunk, bytes | bytearray | memoryview):
            type_name = type(chunk).__name__
            raise TypeError(f"a body must be bytes, not {type_name}: open the file with 'rb'")
        buffered.append(bytes(chunk))
        size += len(chunk)
        if size > limit:
            return b"", itertools.chain(_drain(buffered), chunks)
    return b"".join(buffered), None


def _drain(chunks: list[bytes]) -> Iterator[bytes]:
    chunks.reverse()
    while chunks:
        yield chunks.pop()
