"""Notices the databases that an app writes outside of volumes, which end with the replica."""

# ruff: noqa: PTH109, PTH116, PTH118 - pathlib costs 5 ms of a replica's start

from __future__ import annotations

import math
import os
import time

from funker.util import sqlite_files
from funker_runtime.settings import Settings

#: The shortest time between two searches.
MIN_INTERVAL_S = 1.0
#: The share of a core that the searches may use.
MAX_CPU_SHARE = 0.002
#: How many databases are reported.
MAX_DATABASES = 20
#: The directories of a container in which apps keep no lasting data.
_SYSTEM_DIRECTORIES = frozenset({"bin", "boot", "etc", "lib", "lib64", "run", "sbin", "tmp", "usr"})
#: File times come from a clock that lags by up to one kernel tick.
_FILE_CLOCK_LAG_S = 0.01


class DatabaseWatch:
    """Create it before the app starts."""

    def __init__(self, settings: Settings) -> None:
        is_copy = bool(os.environ.get("FUNKER_COPY_OF"))
        self._working_directory = os.getcwd()
        #: As in DATABASES.
        self.directory = "" if is_copy else self._working_directory
        self.host_directory = self._working_directory if is_copy else ""
        self._roots = _searched_directories(settings, is_copy=is_copy)
        self._started_at = time.time() - _FILE_CLOCK_LAG_S
        self._found: list[str] = []
        #: When `search` is due, on the monotonic clock.
        self.wakeup = time.monotonic() + MIN_INTERVAL_S if self._roots else math.inf

    def search(self) -> list[str] | None:
        """Return the paths of the databases, or None if they are the same as before."""
        if not self._roots:
            return None
        cpu_before_s = time.thread_time()
        before = self._found
        found = {
            os.path.join(root, path).removeprefix(f"{self._working_directory}/")
            for root in self._roots
            for path in sqlite_files.written_since(root, self._started_at)
        }
        paths = sorted(found)[:MAX_DATABASES]
        self._found = [os.fsencode(path).decode(errors="replace")[-500:] for path in paths]
        pause_s = (time.thread_time() - cpu_before_s) / MAX_CPU_SHARE
        self.wakeup = time.monotonic() + max(MIN_INTERVAL_S, pause_s)
        return None if self._found == before else self._found


def _searched_directories(settings: Settings, *, is_copy: bool) -> list[str]:
    """Return the directories that are writable, and end with the replica."""
    if settings.isolation == "process":  # each call has a directory of its own
        return []
    if is_copy:
        return [os.getcwd()]
    if not settings.is_in_container or os.statvfs("/").f_flag & os.ST_RDONLY:
        return []
    with os.scandir("/") as entries:
        others = [
            entry.path
            for entry in entries
            if entry.is_dir(follow_symlinks=False) and entry.name not in _SYSTEM_DIRECTORIES
        ]
    device = os.stat("/").st_dev
    return [
        path for path in dict.fromkeys([os.getcwd(), *others]) if os.stat(path).st_dev == device
    ]
