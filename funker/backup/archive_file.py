"""Opens and creates archives that are files."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from funker.backup.errors import BadArchive, BadDestination
from funker.backup.writer import write_error

#: The first bytes of every file in the age format.
_AGE_HEADER = b"age-encryption.org/"


def open_file(path: Path) -> IO[bytes]:
    """Open an archive for reading. Raises `BadArchive`."""
    try:
        if path.exists() and not path.is_file():  # a restore reads the archive twice
            raise BadArchive(f"{path} isn't a regular file")
        return path.open("rb")
    except OSError as error:
        raise BadArchive(f"{path}: {error.strerror}") from None


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[IO[bytes]]:
    """Yield a file that atomically replaces `path` if the block succeeds. Raises `BackupError`.

    Only an earlier archive is replaced: never, for example, the key file.
    """
    try:
        if path.exists() and not _is_replaceable(path):
            raise BadDestination(
                f"{path} exists, and isn't a backup", hint="Choose another name for the archive."
            )
        descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    except OSError as error:
        raise write_error(error) from error
    file = open(descriptor, "wb")  # noqa: SIM115 - closing fails again on a full disk
    try:
        yield file
        try:
            file.flush()
            os.fsync(descriptor)
            Path(name).replace(path)
        except OSError as error:
            raise write_error(error) from error
    finally:
        Path(name).unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            file.close()


def _is_replaceable(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(_AGE_HEADER)) in (_AGE_HEADER, b"")
