"""Writes a gzip file, but doesn't spend time on content that is compressed already.

Compressing such content takes ten times as long as encrypting it. A gzip file may consist of
several members, and each has a level of its own.
"""

from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Buffer
from typing import IO

_FASTEST = 1
_STORED = 0
#: Content is judged by this many evenly spaced samples of this size.
_SAMPLES = 16
_SAMPLE_BYTES = 4096
#: Compression has to save at least a tenth.
_MAX_RATIO = 0.9


class Compressor(io.RawIOBase):
    def __init__(self, output: IO[bytes]) -> None:
        self._output = output
        self._level = _FASTEST
        self._member = gzip.GzipFile("", "wb", self._level, output)
        self._position = 0

    def adapt_to(self, content: bytes) -> None:
        """Choose the level for this content and what follows it. Empty content is compressible."""
        starts = range(0, len(content), max(_SAMPLE_BYTES, len(content) // _SAMPLES))
        sample = b"".join(content[start : start + _SAMPLE_BYTES] for start in starts)
        is_dense = sample and len(zlib.compress(sample, _FASTEST)) > _MAX_RATIO * len(sample)
        if (level := _STORED if is_dense else _FASTEST) != self._level:
            self._member.close()
            self._level, self._member = level, gzip.GzipFile("", "wb", level, self._output)

    def write(self, data: Buffer) -> int:
        count = self._member.write(data)
        self._position += count
        return count

    def tell(self) -> int:
        return self._position

    def close(self) -> None:
        super().close()
        self._member.close()
