"""The messages and events of one deploy, for the client that follows it."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from functools import partial
from typing import Any

from funker.admin.fleet_api import Progress
from funker.progress_log import progress_handler

_current: ContextVar[DeployLog | None] = ContextVar("deploy_log", default=None)


class DeployLog:
    """Thread-safe."""

    def __init__(self) -> None:
        self._entries: list[dict[str, Any]] = []
        self._changed = threading.Condition()
        self._is_finished = False

    @contextlib.contextmanager
    def recording(self) -> Iterator[None]:
        """Record the progress messages of this context, and finish the log afterwards."""
        _current.set(self)
        show, step, note, warn = (
            partial(self._add_message, level) for level in ("progress", "step", "note", "warning")
        )
        try:
            with progress_handler(show, warn=warn, note=note, step=step):
                yield
        finally:
            self.finish()

    def finish(self) -> None:
        with self._changed:
            self._is_finished = True
            self._changed.notify_all()

    def _add_message(self, level: str, text: str) -> None:
        if _current.get() is self:  # the handler gets the messages of all threads
            self.add({"level": level, "text": text})

    def add(self, entry: dict[str, Any]) -> None:
        with self._changed:
            self._entries.append(entry)
            self._changed.notify_all()

    def after(self, count: int, timeout_s: float) -> Progress:
        """Return the entries after the first `count`, once there are any."""
        with self._changed:
            self._changed.wait_for(lambda: self._entries[count:] or self._is_finished, timeout_s)
            return {"entries": self._entries[count:], "is_finished": self._is_finished}
