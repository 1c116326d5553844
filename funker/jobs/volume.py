"""`python -m funker.jobs.volume` creates the job store, unless it exists.

The store is in the node's volume, or at the URL in FUNKER_STORE_FILE. The program prints `jobs: `
and their number, or its error. On a swarm, the job service never creates a store itself.
"""

from __future__ import annotations

import os
import sqlite3
from pathlib import Path

from funker.backup.job_snapshot import count_jobs, has_store
from funker.jobs.db.database import Database
from funker.protocol.errors import FunkerError
from funker.spec.parse.store_file import read_store_location

#: Path of the store in the job service's container.
FILE = Path("/var/lib/funker/jobs.db")


def main(file: Path = FILE) -> None:
    if not has_store(file):
        Database(str(file)).close()
    try:
        print("jobs:", count_jobs(file))
    except sqlite3.Error:
        print("jobs: unknown")


def create_database(url_file: Path) -> None:
    try:
        Database(read_store_location(url_file)).close()
        print("jobs: unknown")
    except FunkerError as error:
        print(*error.message.split())


if __name__ == "__main__":
    if url_file := os.environ.get("FUNKER_STORE_FILE"):
        create_database(Path(url_file))
    else:
        main()
