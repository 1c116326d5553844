"""The files of the state directory that belong to a backup."""

from __future__ import annotations

#: The directory in an archive that has the content of the state directory.
PREFIX = "state"
#: The directory to which a restore extracts, before it moves the files into place.
STAGING = "restoring"
#: Entries that describe running processes, or that a controller recreates.
_TRANSIENT = frozenset(
    {
        "controller.json",
        "handouts",
        "job-store-created",
        "lock",
        "logs",
        "operations",
        "releases",
        "restore.json",
        "rollouts",
        "holds",
        "run",
        "runtime",
        "sockets",
    }
)
#: Archives have these up to release 0.4.0. Now volumes have members of their own, and those of
#: `dev` and `run` are left out.
VOLUMES = ("volumes", "dev-data", "run-data")


def is_backed_up(name: str) -> bool:
    """Whether an entry at the top of the state directory belongs to a backup."""
    return name not in {*_TRANSIENT, STAGING} and not name.startswith((".", "jobs.db-"))
