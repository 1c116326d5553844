"""`python -m funker.jobs.volume` creates the job store in a node's volume, unless that has one.

It prints `jobs: ` and their number. On a swarm, the job service never creates a store itself.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path

from funker.backup.job_snapshot import count_jobs, has_store
from funker.jobs.db.database import Database

#: Path of the store in the job service's container.
FILE = Path("/var/lib/funker/jobs.db")


def main(file: Path = FILE) -> None:
    if not has_store(file):
        Database(str(file)).close()
    try:
        print("jobs:", count_jobs(file))
    except sqlite3.Error:
        print("jobs: unknown")


if __name__ == "__main__":
    main()
