"""The controller of scheduled backups."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping

from funker.backends.controllers import Action, FleetSnapshot
from funker.backup.scheduled import settings
from funker.backup.scheduled.scheduler import BackupHost, Scheduler
from funker.backup.scheduled.state import failure
from funker.protocol.conditions import Condition
from funker.protocol.errors import FunkerError
from funker.protocol.pause import is_paused

log = logging.getLogger(__name__)


class Backups:
    def __init__(self, environ: Mapping[str, str], backend: BackupHost) -> None:
        #: None if no backups are made.
        self._scheduler: Scheduler | None = None
        self._settings_error = ""
        if not environ.get(settings.DESTINATION):
            return
        if is_paused(environ):
            log.info("the controller is paused, so it makes no backups")
            return
        try:
            if backups := settings.parse(environ):
                login_name = environ.get(settings.LOGIN_FILE, "")
                self._scheduler = Scheduler(backend, backups, login_name=login_name)
        except FunkerError as error:  # functions must still scale
            log.error(error)
            self._settings_error = error.message

    def reconcile(self, _: FleetSnapshot) -> Iterator[Action | Condition]:
        if self._settings_error:
            yield failure(f"backups can't be scheduled: {self._settings_error}")
        if self._scheduler is not None:
            yield from self._scheduler.conditions()
            yield Action("schedule a backup", self._scheduler.step)
