"""Frames the parts of an answer: each part follows its own length. Pure.

Messages can cut the framed bytes anywhere, so a process that passes an answer on needn't know where
a part begins.
"""

from __future__ import annotations

import struct

_LENGTH = struct.Struct(">I")


def framed(part: bytes) -> bytes:
    """Return a part with its length in front."""
    return _LENGTH.pack(len(part)) + part


class PartReader:
    """Finds the parts in framed bytes, wherever messages cut them."""

    def __init__(self) -> None:
        self._head = b""
        # How many bytes of the current part are missing, and the pieces so far.
        self._left = 0
        self._pieces: list[bytes] = []

    def pieces(self, data: bytes) -> list[tuple[bytes, bool]]:
        """Return the new bytes, in pieces of one part each, and whether a piece ends its part."""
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
        """Return the parts that are now complete."""
        whole = []
        for piece, is_last in self.pieces(data):
            self._pieces.append(piece)
            if is_last:
                whole.append(b"".join(self._pieces))
                self._pieces.clear()
        return whole
