"""Tests the destination of `funker up --backup`, and stores its login in the state directory.

The login's file is named after its content, and only that name is a setting. A new login therefore
restarts the controller, and reaches no process's environment.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from funker.backends.local.control_plane.saved_settings import UpOptions
from funker.backends.local.state import StateDirectory
from funker.backup import stored_key
from funker.backup.errors import BadDestination
from funker.backup.scheduled import operations, settings
from funker.backup.scheduled.settings import DESTINATION, LOGIN, LOGIN_FILE, Login
from funker.progress_log import report_progress


def test_and_store(
    state: StateDirectory,
    options: UpOptions,
    overrides: Mapping[str, str],
    backup_key: Callable[[], str],
) -> tuple[UpOptions, list[str]]:
    """Test a given destination or a new login. Raises `BackupError` or `SpecError`.

    Returns the options with a file name in place of the login, and a line for each test.
    """
    variables = dict(options.settings)
    login_text = variables.pop(LOGIN, "")
    backups = settings.parse(variables)
    login = None
    if not settings.needs_login(backups):
        variables.pop(LOGIN_FILE, None)
    elif login_text:
        login = Login.parse(login_text)
        digest = hashlib.sha256(login.encode()).hexdigest()[:12]
        variables[LOGIN_FILE] = f"{state.scheduled_backups.name}/login-{digest}.json"
    lines = []
    is_login_new = variables.get(LOGIN_FILE) != options.settings.get(LOGIN_FILE)
    if backups and (DESTINATION in overrides or is_login_new):
        stored_key.required(backup_key())
        if isinstance(backups.destination, Path):
            _require_outside(backups.destination, state)
        report_progress(f"testing {backups.destination}")
        environ = {**variables, "FUNKER_STATE_DIR": str(state.root)}
        operations.check_access(operations.open_destination(backups.destination, environ, login))
        lines.append(f"backups go to {backups.destination}")
    if login:
        state.write(state.root / variables[LOGIN_FILE], login.encode())
    return replace(options, settings=variables), lines


def _require_outside(directory: Path, state: StateDirectory) -> None:
    if directory.resolve().is_relative_to(state.root.resolve()):
        raise BadDestination(
            f"{directory} is in the state directory, so each backup would contain the earlier ones",
            hint="Choose a directory on another disk.",
        )


def remove_unused(state: StateDirectory, variables: Mapping[str, str]) -> None:
    with state.translate_errors():
        for file in state.scheduled_backups.glob("login-*.json"):
            if file != state.root / variables.get(LOGIN_FILE, ""):
                file.unlink(missing_ok=True)
