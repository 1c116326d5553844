"""Reads user-written text files, handling byte order marks and line endings.

Editors and spreadsheets on Windows write UTF-16, or UTF-8 with a byte order mark (BOM), and end
lines with CR LF.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import BinaryIO

from funker.protocol.errors import FunkerError

_MIB = 1024 * 1024
#: Size limit for files that a deploy parses, such as lock files and modules.
MAX_PARSED_BYTES = 16 * _MIB
#: Size limit for settings files. It is lower because parsing YAML takes seconds per MiB.
MAX_SETTINGS_BYTES = _MIB

#: Collects the paths of the files that are read, inside `recorded_reads`.
_recorded_paths: ContextVar[set[Path] | None] = ContextVar("recorded_paths", default=None)


class TextError(FunkerError):
    """Raised for an unreadable or too large file, or an invalid encoding."""

    exit_code = 2


def decoded(content: bytes, where: object) -> str:
    """Decode UTF-8, or UTF-16 with a BOM. Raises `TextError`, which names `where` and the line."""
    try:
        text = _decode(content, errors="strict")
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(error.encoding)
        problem = f"the byte 0x{error.object[error.start]:02x} isn't valid {error.encoding.upper()}"
    else:
        if "\0" not in text:
            return text
        before, problem = text.partition("\0")[0], "a text file can't have a NUL character"
    line = before.count("\n") + 1
    raise TextError(
        f"{where}:{line}: {problem}",
        hint="Save the file as UTF-8. It may be in another encoding, like Windows-1252.",
    )


def decoded_leniently(content: bytes) -> str:
    """Decode content that is only searched, and may be binary. Invalid bytes are replaced."""
    return _decode(content, errors="replace")


def _decode(content: bytes, *, errors: str) -> str:
    import webencodings  # most commands read no file

    text: str = webencodings.decode(content, "utf-8", errors)[0]
    return text


def read_text(path: Path, *, limit: int = MAX_PARSED_BYTES) -> str:
    """Read a text file, with line endings normalized to LF. Raises `TextError`."""
    text = decoded(read_bytes(path, limit=limit), path).replace("\r\n", "\n")
    # Some Mac editors end lines with a lone CR.
    return text if "\n" in text else text.replace("\r", "\n")


def read_bytes(path: Path, *, limit: int = MAX_PARSED_BYTES) -> bytes:
    """Read a file of at most `limit` bytes. Raises `TextError`."""
    if (recorded := _recorded_paths.get()) is not None:
        recorded.add(path)
    try:
        with path.open("rb") as file:
            return _read_at_most(file, limit, path)
    except OSError as error:
        raise TextError(f"can't read {path}: {error.strerror}") from error
    except ValueError:  # a NUL or a lone surrogate
        raise TextError(f"{str(path)!r} isn't a valid path") from None


@contextlib.contextmanager
def recorded_reads() -> Iterator[set[Path]]:
    """Yield a set that collects the path of each file that this thread tries to read."""
    paths: set[Path] = set()
    token = _recorded_paths.set(paths)
    try:
        yield paths
    finally:
        _recorded_paths.reset(token)


def read_stdin(*, limit: int = MAX_PARSED_BYTES) -> bytes:
    """Read standard input, which may have at most `limit` bytes. Raises `TextError`."""
    try:
        return _read_at_most(sys.stdin.buffer, limit, "stdin")
    except OSError as error:
        raise TextError(f"can't read stdin: {error.strerror}") from error


def _read_at_most(file: BinaryIO, limit: int, where: object) -> bytes:
    content = file.read(limit + 1)
    if len(content) > limit:
        raise TextError(f"{where} has more than {limit // _MIB} MiB")
    return content
