"""Length-prefix framing for the chunks of a streamed result. Pure.

Message boundaries may fall anywhere in the framed stream, so a process that forwards a result
doesn't have to parse it.
"""

from __future__ import annotations

import struct

#: The prefix of each chunk: its length in bytes.
_LENGTH = struct.Struct(">I")


def framed(chunk: bytes) -> bytes:
    """Return the chunk, prefixed with its length."""
    return _LENGTH.pack(len(chunk)) + chunk


class ChunkReader:
    """Incrementally splits a framed stream into chunks."""

    def __init__(self) -> None:
        self._partial_prefix = b""
        # The bytes still missing from the current chunk, and its fragments so far.
        self._remaining = 0
        self._fragments: list[bytes] = []

    def fragments(self, data: bytes) -> list[tuple[bytes, bool]]:
        """Split `data` at chunk boundaries. Return each fragment and whether it ends its chunk."""
        fragments: list[tuple[bytes, bool]] = []
        data = self._partial_prefix + data
        self._partial_prefix = b""
        offset = 0
        size = len(data)
        while offset < size:
            if not self._remaining:
                if size - offset < _LENGTH.size:
                    self._partial_prefix = data[offset:]
                    break
                (self._remaining,) = _LENGTH.unpack_from(data, offset)
                offset += _LENGTH.size
                if not self._remaining:
                    fragments.append((b"", True))
                    continue
            fragment = data[offset : offset + self._remaining]
            offset += len(fragment)
            self._remaining -= len(fragment)
            if fragment:
                fragments.append((fragment, not self._remaining))
        return fragments

    def chunks(self, data: bytes) -> list[bytes]:
        """Return the chunks that `data` completes."""
        chunks = []
        for fragment, is_last in self.fragments(data):
            self._fragments.append(fragment)
            if is_last:
                chunks.append(b"".join(self._fragments))
                self._fragments.clear()
        return chunks
