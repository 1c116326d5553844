"""Length-prefix framing for the chunks of a streamed result. Pure.

Message boundaries may fall anywhere in the framed stream, so a process that forwards a result
doesn't have to parse it.
"""

from __future__ import annotations

import struct

_LENGTH = struct.Struct(">I")


def framed(chunk: bytes) -> bytes:
    """Return the chunk, prefixed with its length."""
    return _LENGTH.pack(len(chunk)) + chunk


class ChunkReader:
    """Incrementally splits a framed stream into chunks."""

    def __init__(self) -> None:
        self._head = b""
        # The bytes still missing from the current chunk, and its fragments so far.
        self._left = 0
        self._pieces: list[bytes] = []

    def pieces(self, data: bytes) -> list[tuple[bytes, bool]]:
        """Split `data` at chunk boundaries. Return each fragment and whether it ends its chunk."""
        fragments: list[tuple[bytes, bool]] = []
        data = self._head + data
        self._head = b""
        offset = 0
        size = len(data)
        while offset < size:
            if not self._left:
                if size - offset < _LENGTH.size:
                    self._head = data[offset:]
                    break
                (self._left,) = _LENGTH.unpack_from(data, offset)
                offset += _LENGTH.size
                if not self._left:
                    fragments.append((b"", True))
                    continue
            fragment = data[offset : offset + self._left]
            offset += len(fragment)
            self._left -= len(fragment)
            if fragment:
                fragments.append((fragment, not self._left))
        return fragments

    def chunks(self, data: bytes) -> list[bytes]:
        """Return the chunks that `data` completes."""
        chunks = []
        for fragment, is_last in self.pieces(data):
            self._pieces.append(fragment)
            if is_last:
                chunks.append(b"".join(self._pieces))
                self._pieces.clear()
        return chunks
