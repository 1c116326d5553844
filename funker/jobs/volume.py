"""Inspects the job store in a node's volume, or creates an empty one.

    python -m funker.jobs.volume          prints job counts as JSON, or {} if there is no store
    python -m funker.jobs.volume --new    creates an empty store if there is none

On a swarm, the job service never creates a store itself: an empty volume could mean that the
service is on the wrong node, or that the disk was replaced.
"""

from __future__ import annotations

import contextlib
import json
import sqlite3
import sys
from pathlib import Path

from funker.backup.job_snapshot import has_store
from funker.jobs.db.database import Database

#: Path of the store in the job service's container.
FILE = Path("/var/lib/funker/jobs.db")
#: Counts all jobs and unfinished jobs. Works with the schema of every release.
_COUNT_QUERY = "SELECT count(*), coalesce(sum(state IN ('waiting', 'running')), 0) FROM jobs"


def contents(file: Path) -> dict[str, float | None]:
    """Return the total and unfinished job counts, and the store's modification time.

    The store may be in use, or from another release. The counts are None if it can't be read.
    """
    if not has_store(file):
        return {}
    # SQLite writes changes to the write-ahead log first.
    files = [file, file.with_name(f"{file.name}-wal")]
    changed = max(path.stat().st_mtime for path in files if path.exists())
    total = unfinished = None
    with (
        contextlib.suppress(sqlite3.Error),
        contextlib.closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)) as connection,
    ):
        total, unfinished = connection.execute(_COUNT_QUERY).fetchone()
    return {"jobs": total, "open": unfinished, "changed": changed}


def main(arguments: list[str], file: Path = FILE) -> None:
    if "--new" in arguments and not has_store(file):
        Database(str(file)).close()
    print(json.dumps(contents(file)), flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
