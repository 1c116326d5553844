"""Runs scheduled backups in a thread of the reconciler, if they are configured."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping, Sequence

from funker.backup.scheduled import settings
from funker.backup.scheduled.scheduler import BackupHost
from funker.backup.scheduled.state import failure
from funker.protocol.conditions import Condition
from funker.protocol.errors import FunkerError
from funker.protocol.pause import is_paused

log = logging.getLogger(__name__)


def start(environ: Mapping[str, str], backend: BackupHost) -> Callable[[], Sequence[Condition]]:
    """Start the thread, and return a function that returns its conditions."""
    if not environ.get(settings.DESTINATION):
        return lambda: ()
    if is_paused(environ):
        log.info("the controller is paused, so it makes no backups")
        return lambda: ()

    # Imported here, so that a controller without backups doesn't load it.
    from funker.backup.scheduled.scheduler import Scheduler

    try:
        backups = settings.parse(environ)
    except FunkerError as error:  # functions must still scale
        log.error(error)
        condition = failure(f"backups can't be scheduled: {error.message}")
        return lambda: [condition]
    if backups is None:
        return lambda: ()
    scheduler = Scheduler(backend, backups, login_name=environ.get(settings.LOGIN_FILE, ""))
    threading.Thread(target=scheduler.run, name="funker-backups", daemon=True).start()
    return scheduler.conditions
