"""Removes the temporary functions of commands that were killed.

A command that deploys temporary functions holds a lock on `temporary/OWNER`, where OWNER is the
value of their label. The kernel releases the lock however the command ends.
"""

from __future__ import annotations

import contextlib
import fcntl
from collections.abc import Iterator

from funker.backends.local.state import StateDirectory
from funker.spec.environments import temporary_owner


@contextlib.contextmanager
def owning(state: StateDirectory, owner: str) -> Iterator[None]:
    """Keep the owner's functions alive until the context exits. Raises `StateUnusable`."""
    path = state.temporary_owners / owner
    with state.translate_errors():
        path.parent.mkdir(exist_ok=True, mode=0o700)
        file = path.open("x")
    with file:
        fcntl.flock(file, fcntl.LOCK_EX)
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def remove_abandoned(state: StateDirectory) -> list[str]:
    """Remove the temporary functions whose command has ended, and return their names.

    Raises `StateUnusable`.
    """
    if not _abandoned(state):
        return []
    with state.write_lock():  # a deploy may have replaced one of them
        abandoned = _abandoned(state)
        for name in abandoned:
            state.drop(name)
    with state.translate_errors():
        for path in state.temporary_owners.glob("*"):
            if path.name in abandoned.values():
                path.unlink(missing_ok=True)
    return [*abandoned]


def _abandoned(state: StateDirectory) -> dict[str, str]:
    """Return the owners of the abandoned functions, by function name."""
    owners = {name: temporary_owner(record.spec.labels) for name, record in state.records().items()}
    ended = {owner for owner in {*owners.values()} if owner and not _is_running(state, owner)}
    return {name: owner for name, owner in owners.items() if owner in ended}


def _is_running(state: StateDirectory, owner: str) -> bool:
    with state.translate_errors():
        try:
            with (state.temporary_owners / owner).open() as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except FileNotFoundError:
            return False
    return False
