"""A seekable stream over bytes that can be read at any position."""

from __future__ import annotations

import io
from typing import Any


class SizedReader(io.RawIOBase):
    """A seekable stream over `size` bytes, which a subclass provides."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._position = 0

    def read_at(self, position: int, length: int) -> bytes | memoryview:
        """Return between one and `length` bytes."""
        raise NotImplementedError

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        position = offset + (0, self._position, self._size)[whence]
        if position < 0:
            raise OSError(f"can't seek to {position}")
        self._position = position
        return position

    def readinto(self, buffer: Any) -> int:
        if (length := min(len(buffer), self._size - self._position)) <= 0:
            return 0
        data = self.read_at(self._position, length)
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)
