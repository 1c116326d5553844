"""A directory as the destination of backups."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from funker.backup.archive_file import replacing
from funker.backup.errors import BackupError

#: Archives are encrypted, and on a swarm root writes them. The directory's mode controls access.
_FILE_MODE = 0o644


class Directory:
    """Implements `operations.Destination`. `mount` is where a container has the directory.

    The directory is never created, because a missing one may be a disk that isn't mounted.
    """

    def __init__(self, path: Path, *, mount: Path | None = None) -> None:
        self._label = path
        self._path = mount or path

    def __str__(self) -> str:
        return str(self._label)

    def file_names(self) -> list[str]:
        with self._errors("list"):
            return [path.name for path in self._path.iterdir() if path.is_file()]

    @contextlib.contextmanager
    def writing(self, name: str) -> Iterator[IO[bytes]]:
        with replacing(self._path / name) as file:
            with contextlib.suppress(OSError):  # some network file systems have no modes
                os.fchmod(file.fileno(), _FILE_MODE)
            yield file
        # The new name has to be durable before retention removes other archives.
        with self._errors("write to"):
            descriptor = os.open(self._path, os.O_RDONLY)
        with contextlib.suppress(OSError):  # some file systems can't sync a directory
            os.fsync(descriptor)
        os.close(descriptor)

    @contextlib.contextmanager
    def reading(self, name: str) -> Iterator[IO[bytes]]:
        with self._errors(f"read {name} from"):
            file = (self._path / name).open("rb")
        with file:
            yield file

    def remove(self, name: str) -> None:
        with self._errors("remove files from"):
            (self._path / name).unlink(missing_ok=True)

    def remove_unfinished(self, owner: str) -> None:
        with self._errors("remove files from"):
            for path in self._path.glob(f".funker-*Z-{owner}.age.*"):
                path.unlink(missing_ok=True)

    @contextlib.contextmanager
    def _errors(self, verb: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise BackupError(
                f"can't {verb} {self}: {error.strerror}",
                hint="Check that the directory exists, and its permissions.",
            ) from error
