"""Receives a body that exceeds the size of a call, for a parameter that is a `funker.File`.

The body goes to an unnamed temporary file, and its files are sections of that.
"""

from __future__ import annotations

import io
import os
import weakref
from collections.abc import Mapping
from typing import IO, TYPE_CHECKING, Any

from funker.protocol.file_references import CHUNK_BYTES
from funker.util.sized_reader import SizedReader
from funker_runtime.codec.errors import TooLarge
from funker_runtime.codec.request_stream import open_body

if TYPE_CHECKING:
    from funker.client.files import File

#: Limit on the size of a body. It equals the default of `FUNKER_MAX_FILE`.
MAX_BYTES = 10 * 1024**3


class SpooledBody:
    """A body on disk, which a form's parser can search and slice like `bytes`."""

    def __init__(self, call: Mapping[str, Any]) -> None:
        """Read a streamed body to its end. Raises `TooLarge` or `BrokenOff`."""
        import tempfile

        headers = dict(call["http"]["headers"]) if call.get("http") else {}
        if (length := headers.get("content-length", "")).isdecimal():
            _check_size(int(length))
        spool = tempfile.TemporaryFile()  # noqa: SIM115 - open as long as its files are in use
        weakref.finalize(self, spool.close)
        with open_body(call, b"") as source:
            while data := source.read(CHUNK_BYTES):
                _check_size(spool.tell() + len(data))
                spool.write(data)
        spool.flush()
        self.size = spool.tell()
        self.descriptor = spool.fileno()
        #: How many more bytes may be copied into memory.
        self._allowance: int = call["outlet"][2]

    def find(self, text: bytes, start: int = 0) -> int:
        for at in range(start, self.size, io.DEFAULT_BUFFER_SIZE):
            window = os.pread(self.descriptor, io.DEFAULT_BUFFER_SIZE + len(text), at)
            if (found := window.find(text)) >= 0:
                return at + found
        return -1

    def __getitem__(self, part: slice) -> bytes:
        """Raises `TooLarge`."""
        self._allowance -= part.stop - part.start
        if self._allowance < 0:
            raise TooLarge("beside its files, the form exceeds the limit of this function")
        return os.pread(self.descriptor, part.stop - part.start, part.start)

    def file(self, start: int, end: int, name: str, content_type: str) -> File:
        from funker.client.files import File  # handlers in other languages need no client

        def open_section() -> IO[bytes]:
            return io.BufferedReader(_Section(self, start, end - start))

        return File._received(open_section, end - start, name, content_type)


def _check_size(size: int) -> None:
    if size > MAX_BYTES:
        raise TooLarge(f"the body has more than {MAX_BYTES} bytes")


class _Section(SizedReader):
    def __init__(self, body: SpooledBody, start: int, size: int) -> None:
        super().__init__(size)
        self._body = body
        self._start = start

    def read_at(self, position: int, length: int) -> bytes:
        return os.pread(self._body.descriptor, length, self._start + position)
