"""Reports the jobs in a node's volume, or creates an empty store there.

    python -m funker.jobs.volume          prints numbers of jobs as JSON, {} without a store
    python -m funker.jobs.volume --new    creates an empty store if there is none

On a swarm, the jobs' process never creates a store itself: an empty volume may be on the wrong
node, or on a new disk.
"""

from __future__ import annotations

import contextlib
import json
import sqlite3
import sys
from pathlib import Path

from funker.jobs.db.database import Database

#: The store in the jobs' container.
FILE = Path("/var/lib/funker/jobs.db")
#: Counts all jobs and unfinished jobs, in the tables of any release.
_OPEN = "SELECT count(*), coalesce(sum(state IN ('waiting', 'running')), 0) FROM jobs"


def contents(file: Path) -> dict[str, float | None]:
    """Return the numbers of all and of unfinished jobs, and the time of the last change.

    The store may be in use, or belong to another release. The numbers are None if unreadable.
    """
    if not file.exists():
        return {}
    # SQLite first writes changes to a separate file.
    files = [file, file.with_name(f"{file.name}-wal")]
    changed = max(each.stat().st_mtime for each in files if each.exists())
    jobs = waiting = None
    with (
        contextlib.suppress(sqlite3.Error),
        contextlib.closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)) as connection,
    ):
        jobs, waiting = connection.execute(_OPEN).fetchone()
    return {"jobs": jobs, "open": waiting, "changed": changed}


def main(arguments: list[str], file: Path = FILE) -> None:
    if "--new" in arguments and not file.exists():
        Database(str(file)).close()
    print(json.dumps(contents(file)), flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
