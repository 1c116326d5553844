"""Takes a consistent copy of an SQLite job store that is in use.

Imports only the standard library, because the swarm backend runs this source in the controller's
image, which may be from any release.
"""

import contextlib
import sqlite3
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO


@contextlib.contextmanager
def job_snapshot(store: Path) -> Iterator[IO[bytes]]:
    """Yield a copy of the store. Raises `sqlite3.Error` or `OSError`.

    The copy is on the store's own disk. It is unlinked before it has any content, so that no other
    user can open it, and nothing remains if the process is killed.
    """
    descriptor, name = tempfile.mkstemp(prefix=f"{store.name}-copy-", dir=store.parent)
    with open(descriptor, "rb") as copy:
        with contextlib.closing(sqlite3.connect(name)) as target:
            target.execute("PRAGMA journal_mode = OFF")  # a journal needs the file's name
            Path(name).unlink()
            with _connect(store) as source:
                source.backup(target)
        yield copy


def count_jobs(store: Path) -> int:
    """Raises `sqlite3.Error`."""
    with _connect(store) as connection:
        return int(connection.execute("SELECT count(*) FROM jobs").fetchone()[0])


def has_store(file: Path) -> bool:
    """Whether a job service has created its tables in the file. A damaged one may have them."""
    # A connection would delete the write-ahead log of an empty file.
    if not (file.exists() and file.stat().st_size):
        return False
    try:
        with _connect(file) as connection:
            return connection.execute("SELECT 1 FROM sqlite_master").fetchone() is not None
    except sqlite3.Error:
        return True


def _connect(store: Path) -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect(f"{store.as_uri()}?mode=rw", uri=True))
