"""Turns the iterator or file that a handler returns into chunks."""

from __future__ import annotations

import contextlib
import io
import os
import stat
from collections.abc import AsyncIterator, Iterator
from typing import Any

#: Maximum bytes per read.
CHUNK_SIZE = 64 * 1024


def as_chunks(result: object) -> Iterator[Any] | AsyncIterator[Any] | None:
    """Return an iterator over the chunks of an iterator or file, or None for any other result."""
    if hasattr(result, "__anext__"):
        return result  # type: ignore[return-value]
    if not hasattr(result, "__next__"):
        return None
    if hasattr(result, "read"):  # don't iterate over a file's lines, which can have any length
        return FileChunks(result)
    return result  # type: ignore[return-value]


class FileChunks(Iterator[Any]):
    """Iterates over the rest of an open file, which another program may still be writing."""

    def __init__(self, file: Any) -> None:
        #: The size in bytes, or None if unknown.
        self.length = self._remaining = _length(file)
        # On a pipe, `read` would block until a full chunk has arrived.
        self._read = getattr(file, "read1", file.read)
        self._has_started = False

    def __next__(self) -> Any:
        chunk = self._read(
            CHUNK_SIZE if self._remaining is None else min(CHUNK_SIZE, self._remaining)
        )
        if not chunk and self._has_started:
            raise StopIteration
        # Yield the first chunk even if it is empty, so that an empty file becomes empty text or
        # bytes rather than an empty list.
        self._has_started = True
        if self._remaining is not None:
            self._remaining -= len(chunk)
        return chunk


def _length(file: Any) -> int | None:
    if isinstance(file, io.BytesIO):
        return file.getbuffer().nbytes - file.tell()
    raw = getattr(file, "raw", file)
    if isinstance(raw, io.FileIO):  # rules out text and compressed files
        with contextlib.suppress(OSError):
            file_stat = os.fstat(raw.fileno())
            if stat.S_ISREG(file_stat.st_mode) and file_stat.st_size:  # files in /proc have size 0
                return max(file_stat.st_size - int(file.tell()), 0)
    return None
