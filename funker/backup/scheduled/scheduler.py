"""The steps of a scheduled backup: save the attempt, run a backup process, save the result.

If a restart loses the result, the next backup process finds the complete archive, and makes no
second one.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable
from typing import Protocol

from pydantic import ValidationError

from funker.backup.errors import BackupError
from funker.backup.scheduled import state as states
from funker.backup.scheduled.settings import BackupSettings
from funker.backup.scheduled.state import State
from funker.backup.scheduled.task import Backup, Request
from funker.protocol.conditions import Condition
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)


class BackupHost(Protocol):
    """The part of a backend that the scheduler uses. Methods may raise `FunkerError`."""

    def backup_state(self) -> bytes:
        """Return the state of scheduled backups, which is empty at first."""

    def save_backup_state(self, content: bytes) -> None:
        """Atomically replace that state."""

    def run_scheduled_backup(self, request: Request) -> Backup | None:
        """Make a scheduled backup in another process, with the running controller's settings."""


class Scheduler:
    """Makes backups when they are due. Only one thread at a time may call `step`."""

    def __init__(
        self,
        host: BackupHost,
        settings: BackupSettings,
        *,
        login_name: str = "",
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._host = host
        self._schedule = settings.schedule
        self._destination = str(settings.destination)
        self._login_name = login_name
        self._clock = clock
        #: None until the saved state has been loaded.
        self._state: State | None = None
        self._load_error = ""

    def conditions(self) -> list[Condition]:
        if (state := self._state) is not None:
            return [*states.conditions(state, self._schedule, self._clock())]
        return [states.failure(self._load_error)] if self._load_error else []

    def step(self) -> None:
        """Make a backup if one is due."""
        if (state := self._state or self._load()) is None:
            return
        now = self._clock()
        self._state = state = states.adjusted(state, self._destination, self._login_name, now)
        if now >= states.next_attempt_at(state, self._schedule):
            self._state = state = states.on_started(state, now)
            self._state = state = self._attempt(state)
            try:
                self._save(state)
            except FunkerError as error:
                log.warning("can't save the state of scheduled backups: %s", error.message)

    def _attempt(self, state: State) -> State:
        request = Request(
            owner=state.owner,
            due_at=int(states.due_at(state, self._schedule)),
            started_at=int(state.attempted_at),
            protected=state.protected,
        )
        try:
            self._save(state)
            if (backup := self._host.run_scheduled_backup(request)) is None:
                raise BackupError("the backup process has made no archive")
        except FunkerError as error:
            reason = f"{error.message}. {error.hint}" if error.hint else error.message
            log.warning("the scheduled backup has failed: %s", reason)
            return states.on_failed(state, error.message, self._clock())
        _log_backup(backup)
        return states.on_succeeded(state, backup, self._clock())

    def _load(self) -> State | None:
        try:
            content = self._host.backup_state()
        except FunkerError as error:
            message = f"backups can't be scheduled: {error.message}"
            if message != self._load_error:
                log.warning(message)
            self._load_error = message
            return None
        if content:
            try:
                return State.model_validate_json(content)
            except ValidationError:
                log.warning(
                    "the state of scheduled backups is damaged, or from a later release, so "
                    "retention won't remove the existing archives"
                )
        owner = secrets.token_hex(4)
        return states.initial(owner, self._destination, self._login_name, self._clock())

    def _save(self, state: State) -> None:
        self._host.save_backup_state(state.model_dump_json().encode())


def _log_backup(backup: Backup) -> None:
    log.info("backed up to %s: %d bytes, SHA-256 %s", backup.location, backup.size, backup.sha256)
    for omitted in backup.omitted:
        log.info("not included in the backup: %s", omitted)
    for name, reason in backup.failed.items():
        log.warning("the backup lacks %s: %s", name, reason)
    for name in backup.removed:
        log.info("removed the old backup %s", name)
    if backup.retention_error:
        log.warning("old backups aren't removed: %s", backup.retention_error)
