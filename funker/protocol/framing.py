"""Length-prefix framing for the chunks of a streamed result. Pure.

Message boundaries may fall anywhere in the framed stream, so a process that forwards a result
doesn't have to parse it.
"""

from __future__ import annotations

import struct

_LENGTH = struct.Struct(">I")


def framed(part: bytes) -> bytes:
    """Return the chunk, prefixed with its length."""
    return _LENGTH.pack(len(part)) + part


class PartReader:
    """Incrementally splits a framed stream into chunks."""

    def __init__(self) -> None:
        self._head = b""
        # The bytes still missing from the current chunk, and its fragments so far.
        self._left = 0
        self._pieces: list[bytes] = []

    def pieces(self, data: bytes) -> list[tuple[bytes, bool]]:
        """Split `data` at chunk boundaries. Return each fragment and whether it ends its chunk."""
        found: list[tuple[bytes, bool]] = []
        data = self._head + data
        self._head = b""
        at = 0
        size = len(data)
        while at < size:
            if not self._left:
                if size - at < _LENGTH.size:
                    self._head = data[at:]
                    break
                (self._left,) = _LENGTH.unpack_from(data, at)
                at += _LENGTH.size
                if not self._left:
                    found.append((b"", True))
                    continue
            piece = data[at : at + self._left]
            at += len(piece)
            self._left -= len(piece)
            if piece:
                found.append((piece, not self._left))
        return found

    def parts(self, data: bytes) -> list[bytes]:
        """Return the chunks that `data` completes."""
        whole = []
        for piece, is_last in self.pieces(data):
            self._pieces.append(piece)
            if is_last:
                whole.append(b"".join(self._pieces))
                self._pieces.clear()
        return whole
