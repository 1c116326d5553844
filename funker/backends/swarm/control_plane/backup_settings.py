"""Tests the destination of `funker up --backup`, and stores its login as a secret."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from funker.backends.swarm.control_plane import backup_service, optional_secret
from funker.backends.swarm.control_plane.backup_service import PLACEMENT
from funker.backends.swarm.control_plane.optional_secret import OptionalSecret
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.services.service_reader import variables_of
from funker.backends.swarm.services.store import SwarmStore
from funker.backup import stored_key
from funker.backup.scheduled import settings
from funker.backup.scheduled.settings import DESTINATION, LOGIN, LOGIN_FILE, Login
from funker.progress_log import report_progress
from funker.protocol.pause import is_paused

_LOGIN_LABEL = "funker.backup-login"


class BackupSettings:
    """The scheduled backups of one `funker up`. Raises `BackupError` or `SpecError`.

    Removes the login from `variables`, and ties a directory to this node.
    """

    def __init__(
        self,
        engine: Engine,
        variables: dict[str, str],
        previous: Mapping[str, str],
        *,
        backup_key: Callable[[], str],
        is_given: bool,
    ) -> None:
        login_text = variables.pop(LOGIN, "")
        self._engine = engine
        self._variables = variables
        self._backups = settings.parse(variables)
        self._needs_login = settings.needs_login(self._backups)
        self._login = Login.parse(login_text) if login_text and self._needs_login else None
        self._secret = OptionalSecret(None)
        if self._backups and isinstance(self._backups.destination, Path):
            hostname = engine.require_manager()["Name"]
            variables.setdefault(PLACEMENT, f"node.hostname=={hostname}")
        self._needs_test = is_given or variables.get(PLACEMENT, "") != previous.get(PLACEMENT, "")
        if self._backups and self._needs_test:
            stored_key.required(backup_key())

    @property
    def secret_ids(self) -> Mapping[str, str]:
        return self._secret.ids

    @property
    def changes(self) -> list[str]:
        return self._secret.changes

    @contextlib.contextmanager
    def login_stored(self) -> Iterator[None]:
        """Store a new login for a block that updates the reconciler, then remove the old one."""
        engine = self._engine
        previous = {item.name for item in SwarmStore(engine).items("secret", _LOGIN_LABEL)}
        if self._needs_login and not (self._login or previous):
            raise settings.missing_login()
        create = None
        if self._login:
            content = self._login.encode()
            create = partial(optional_secret.store, engine, _LOGIN_LABEL, content, "true")
        with optional_secret.updated(
            engine, _LOGIN_LABEL, create, keep=self._needs_login, description="the bucket's login"
        ) as self._secret:
            self._needs_test |= not self._secret.ids.keys() <= previous
            yield
            self._stop_outdated_backup()

    def added_to(self, stack: Mapping[str, Any]) -> dict[str, Any]:
        """Return the stack with the login mounted in the reconciler."""
        name = next(iter(self._secret.ids), "")
        return self._secret.added_to(stack, "reconciler", name, self._login_variable())

    def test(self, reconciler: ServiceSpec) -> list[str]:
        """Test a given destination or a new login, where backups will run. Raises `BackupError`."""
        if not (self._backups and self._needs_test):
            return []
        destination = self._backups.destination
        report_progress(f"testing {destination}")
        backup_service.check_access(self._engine, reconciler, self._secret.ids)
        placement = self._variables.get(PLACEMENT)
        return [f"backups go to {destination}" + (f" on {placement}" if placement else "")]

    def _login_variable(self) -> dict[str, str]:
        name = next(iter(self._secret.ids), "")
        return {LOGIN_FILE: name and f"/run/secrets/{name}"}

    def _stop_outdated_backup(self) -> None:
        """Abort a running backup that is no longer wanted, or that uses the previous login."""
        current = {**self._variables, **self._login_variable()}
        for service in backup_service.running(self._engine)[:1]:
            used = variables_of(service["Spec"])
            is_outdated = any(
                used.get(name, "") != current.get(name, "") for name in (DESTINATION, LOGIN_FILE)
            )
            if is_outdated or is_paused(current):
                backup_service.stop(self._engine)
