"""Backs up a PostgreSQL database with restic, and restores it."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

#: In the container's own file system, which is removed after each call.
DUMP = Path("/var/tmp/database.dump")
RETENTION = ("--keep-daily=7", "--keep-weekly=4", "--keep-monthly=6")
#: restic also stores a snapshot if it couldn't read some files. Only the others get this tag.
COMPLETE = "complete"
COUNT_TABLES = "SELECT count(*) FROM pg_stat_user_tables"


class BackupError(Exception):
    pass


def backup(init: bool = False) -> str:
    """Store a dump. With `init`, create the repository first."""
    if init:
        run("restic", "init")
    run("restic", "unlock")  # removes only the stale locks, as of a run that was killed
    # restic compresses the dump, and stores only what has changed.
    run("pg_dump", "--format=custom", "--compress=0", f"--file={DUMP}")
    # restic groups snapshots by host name, and each container has another one.
    run("restic", "backup", "--host=funker", DUMP)
    run("restic", "tag", f"--add={COMPLETE}", "latest")
    run("restic", "forget", f"--tag={COMPLETE}", *RETENTION, "--prune")
    run("restic", "check")
    return run("restic", "snapshots", f"--tag={COMPLETE}", "--compact")


def restore(snapshot: str = "latest") -> str:
    """Fill an empty database from a snapshot."""
    if int(run("psql", "--tuples-only", f"--command={COUNT_TABLES}")):
        raise BackupError("the database has tables: restore into a new one")
    run("restic", "restore", snapshot, f"--tag={COMPLETE}", "--target=/", "--verify")
    database = os.environ["PGDATABASE"]
    run("pg_restore", "--single-transaction", "--no-owner", f"--dbname={database}", DUMP)
    return "restored the database"


def run(*command: str | Path) -> str:
    """Return a program's output. Its failure fails the job, which Funker then reports."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise BackupError(f"{command[0]} has failed: {result.stderr.strip()}")
    return result.stdout
