"""The files of the state directory that belong to a backup, and those that describe backups."""

from __future__ import annotations

from pathlib import Path

from funker.backends.local.state import StateDirectory
from funker.backup import stored_key
from funker.backup.restore_state import RestoreMarker

#: The directory in an archive that has the content of the state directory.
PREFIX = "state"
#: The directory to which a restore extracts, before it moves the files into place.
STAGING = "restoring"
_MARKER = "restore.json"
_PUBLIC_KEY = "backup-key.json"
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
    return name not in {*_TRANSIENT, STAGING, _MARKER} and not name.startswith((".", "jobs.db-"))


def read_public_key(state: StateDirectory) -> str:
    content = _read(state, state.root / _PUBLIC_KEY)
    return "" if content is None else stored_key.decode(content)


def write_public_key(state: StateDirectory, public_key: str) -> None:
    state.create()
    state.write(state.root / _PUBLIC_KEY, stored_key.encode(public_key))


def read_marker(state: StateDirectory) -> RestoreMarker | None:
    content = _read(state, state.root / _MARKER)
    return None if content is None else RestoreMarker.parse(content)


def write_marker(state: StateDirectory, marker: RestoreMarker) -> None:
    state.write(state.root / _MARKER, marker.model_dump_json())


def remove_marker(state: StateDirectory) -> None:
    with state.translate_errors():
        (state.root / _MARKER).unlink(missing_ok=True)


def _read(state: StateDirectory, path: Path) -> bytes | None:
    with state.translate_errors():
        try:
            return path.read_bytes()
        except FileNotFoundError, NotADirectoryError:
            return None
