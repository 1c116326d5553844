"""Runs the migration of the stored data for the commands that work on older formats."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from funker import __version__
from funker.cli import output
from funker.cli.session import BackendName, Session, open_migration

if TYPE_CHECKING:
    from funker.backends.interfaces.controller import ControllerManager
    from funker.migrations.migration import Migration


def up(
    session: Session, backend: ControllerManager, overrides: Mapping[str, str], *, reset: bool
) -> list[str]:
    """Like `backend.up`, with the migration."""

    def start() -> list[str]:
        return backend.up(overrides, reset=reset)

    migration = _migration(session, backend)
    if migration and migration.describe() and session.backend_name() is BackendName.LOCAL:
        backend.preview_up(overrides, reset=reset)  # refuses before a step stops the controller
    with output.progress():
        if migration is None:
            return start()
        return migration.around(start, lambda: backend.controller_release() == __version__)


def describe(session: Session, backend: ControllerManager) -> list[str]:
    """Return the migration's line for a dry run."""
    migration = _migration(session, backend)
    return migration.describe() if migration else []


def prepare_swarm(session: Session, backend: ControllerManager) -> None:
    """Add what `down` and `rebuild` need before the upgrade, such as the homes of volumes."""
    if session.backend_name() is BackendName.LOCAL:
        return
    # With neither, the swarm only has functions, which need no `up`.
    is_installed = backend.stored_format() or backend.controller_release() == ""
    if is_installed and (migration := _migration(session, backend)):
        with output.progress():
            migration.prepare()


def _migration(session: Session, backend: ControllerManager) -> Migration[Any] | None:
    """Import the steps only if the installation may need them. Raises `OtherFormat`."""
    from funker.backends.installation_format import FORMAT

    return None if backend.stored_format() == FORMAT else open_migration(session)
