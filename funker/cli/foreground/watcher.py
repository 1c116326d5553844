"""Detects changes of directories and single files.

The operating system reports changes in directories. Single files are polled, because editors
replace them, and because their directories may be large.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path

#: Debounce interval: milliseconds without a change after which a batch of changes is complete.
#: Editors write a file in several steps, and `git switch` changes many files.
_DEBOUNCE_MS = 100
#: Maximum milliseconds for which changes are collected into one batch.
_MAX_BATCH_MS = 1_600
_POLL_INTERVAL_MS = 250

#: A file's inode, size, and times of change. None if it doesn't exist.
_FileState = tuple[int, int, int, int] | None


class Watcher:
    """Watches a set of paths that may change between batches. All paths are absolute."""

    def __init__(self) -> None:
        self._directories: set[Path] = set()
        self._files: dict[Path, _FileState] = {}

    def track(self, *, directories: Iterable[Path], files: Iterable[Path]) -> None:
        """Watch exactly these paths from now on."""
        self._directories = set(directories)
        self._files = {
            file: self._files[file] if file in self._files else _state_of(file) for file in files
        }

    def changes(self) -> Iterator[set[Path]]:
        """Yield each batch of changed paths, or an empty set after a poll interval without any."""
        while True:
            watched = self._existing_directories()
            # A directory may have changed before its watch began.
            unseen = set(watched)
            with contextlib.closing(_directory_changes(list(watched))) as batches:
                for batch in batches:
                    yield unseen | batch | self._changed_files()
                    unseen = set()
                    if self._existing_directories() != watched:
                        break
            yield set(watched)  # one of them may be gone

    def _existing_directories(self) -> dict[Path, int]:
        """Return the directories with their inodes, since a replaced one needs a new watch."""
        states = {directory: _state_of(directory) for directory in self._directories}
        return {directory: state[0] for directory, state in states.items() if state}

    def _changed_files(self) -> set[Path]:
        changed: set[Path] = set()
        deadline = time.monotonic() + _MAX_BATCH_MS / 1000
        while time.monotonic() < deadline:
            states = {file: _state_of(file) for file in self._files}
            if states == self._files:
                break
            changed |= {file for file, state in states.items() if state != self._files[file]}
            self._files = states
            time.sleep(_DEBOUNCE_MS / 1000)
        return changed


def _directory_changes(directories: list[Path]) -> Generator[set[Path]]:
    """Yield batches like `Watcher.changes`. Ends early if a directory has just disappeared."""
    from watchfiles import watch

    while not directories:
        time.sleep(_POLL_INTERVAL_MS / 1000)
        yield set()
    with contextlib.suppress(FileNotFoundError):
        for batch in watch(
            *directories,
            watch_filter=lambda _, path: not is_own_output(Path(path)),
            debounce=_MAX_BATCH_MS,
            step=_DEBOUNCE_MS,
            rust_timeout=_POLL_INTERVAL_MS,
            yield_on_timeout=True,
            ignore_permission_denied=True,
        ):
            yield {Path(path) for _, path in batch}


def is_own_output(path: Path) -> bool:
    """Whether this command's output is redirected to the file. Each reload would cause the next."""
    with contextlib.suppress(OSError, ValueError):
        status = path.stat()
        streams = (sys.stdout, sys.stderr)
        return any(os.path.samestat(status, os.fstat(stream.fileno())) for stream in streams)
    return False


def _state_of(path: Path) -> _FileState:
    try:
        status = path.stat()
    except OSError, ValueError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
