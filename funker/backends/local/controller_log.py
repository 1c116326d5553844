"""Rotates `controller.log`, to which all of the controller's processes append.

The processes keep the file open, so it is copied and truncated, as by logrotate's `copytruncate`.
A line that is written between these two steps is lost.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path

from funker.backends.local.logs import rotated_path

#: The size at which the log is rotated. It has at most two files.
MAX_BYTES = 10 * 1024 * 1024
#: Minimum interval between checks of the log's size.
CHECK_INTERVAL_S = 1.0


class ControllerLog:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._next_check_at = 0.0

    def rotate_if_due(self, now: float) -> None:
        """Rotate the log if it is too large. `now` is monotonic time."""
        if now < self._next_check_at:
            return
        self._next_check_at = now + CHECK_INTERVAL_S
        with contextlib.suppress(OSError):
            if self._path.stat().st_size > MAX_BYTES:
                with contextlib.suppress(OSError):  # on a full disk, truncating matters most
                    shutil.copy(self._path, rotated_path(self._path))
                os.truncate(self._path, 0)
