"""Finds the SQLite databases in a directory."""

# ruff: noqa: PTH116 - pathlib costs 5 ms of a replica's start

from __future__ import annotations

import contextlib
import os
from collections import deque

#: The first bytes of every database.
HEADER = b"SQLite format 3\0"
#: SQLite keeps files with these endings beside a database.
JOURNAL_SUFFIXES = ("-journal", "-wal", "-shm")
#: Large directories in which apps keep no data.
SKIPPED_DIRECTORIES = frozenset(
    {"node_modules", "site-packages", "__pycache__", ".git", ".cache", "dpkg"}
)
#: The number of directory entries after which a search ends. It takes about 20 ms.
MAX_ENTRIES = 5000


def is_database(path: str) -> bool:
    # Closing a file drops the process's locks on it, so the app's own process must not call this.
    with contextlib.suppress(OSError):
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            return os.read(descriptor, len(HEADER)) == HEADER
        finally:
            os.close(descriptor)
    return False


def written_since(directory: str, since: float, *, max_entries: float = MAX_ENTRIES) -> list[str]:
    """Return the relative paths of the databases that were written at or after a Unix time.

    The search is breadth-first. It follows no links, and enters no other file system.
    """
    found = set()
    pending = deque([directory])
    visited = 0
    while pending and visited < max_entries:
        with contextlib.suppress(OSError), os.scandir(pending.popleft()) as entries:
            device = os.stat(directory).st_dev
            for entry in entries:
                if (visited := visited + 1) > max_entries:
                    break
                with contextlib.suppress(FileNotFoundError):  # journals come and go
                    status = entry.stat(follow_symlinks=False)
                    if entry.is_dir(follow_symlinks=False):
                        if entry.name not in SKIPPED_DIRECTORIES and status.st_dev == device:
                            pending.append(entry.path)
                    elif entry.is_file(follow_symlinks=False) and status.st_mtime >= since:
                        # In WAL mode, a write may not have reached the database's file yet.
                        found.add(entry.path.removesuffix("-wal"))
    return sorted(os.path.relpath(path, directory) for path in found if is_database(path))
