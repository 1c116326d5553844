"""The limits on stored files.

FUNKER_MAX_FILE     the maximum size of a `funker.File` (10g)
FUNKER_FILES_QUOTA  the maximum size of all stored files together (50g)
"""

from __future__ import annotations

import asyncio
import math
import shutil
import time
from collections.abc import Mapping
from pathlib import Path

from funker.jobs.db.database import Database
from funker.jobs.files import rows
from funker.protocol.errors import PayloadTooLarge
from funker.spec.parse.values import parse_size

#: Files leave this much of an SQLite store's disk free, so that jobs can still be stored.
MIN_FREE_BYTES = 512 * 1024**2
#: Interval between recounts, which notice deletions and the uploads to other job services.
RECOUNT_INTERVAL_S = 5.0


class Quota:
    """Counts the bytes of all files and uploads. `admit` may run in the store's thread."""

    def __init__(self, database: Database, environ: Mapping[str, str]) -> None:
        """Raises `SpecError`."""
        self.max_file = parse_size(environ.get("FUNKER_MAX_FILE") or "10g", field="FUNKER_MAX_FILE")
        self.max_total = parse_size(
            environ.get("FUNKER_FILES_QUOTA") or "50g", field="FUNKER_FILES_QUOTA"
        )
        self._database = database
        self._used = 0
        self._recount_at = -math.inf

    async def refresh(self) -> None:
        if time.monotonic() >= self._recount_at:
            self._used = await asyncio.to_thread(rows.total_size, self._database)
            self._recount_at = time.monotonic() + RECOUNT_INTERVAL_S

    def invalidate(self) -> None:
        self._recount_at = -math.inf

    def admit(self, size: int, growth: int) -> None:
        """Count the `growth` of an upload to `size` bytes. Raises `PayloadTooLarge`."""
        if size > self.max_file:
            message = f"the file has {size} bytes or more, the limit is {self.max_file}"
            raise PayloadTooLarge(message, hint="Raise FUNKER_MAX_FILE, and run `funker up`.")
        if growth and self._used + growth > self.max_total:
            self.invalidate()
            raise PayloadTooLarge(
                f"the file would exceed the quota of {self.max_total} bytes for all files",
                hint="Raise FUNKER_FILES_QUOTA, and run `funker up`.",
            )
        if growth and not self._database.is_shared:
            free = shutil.disk_usage(Path(self._database.name).parent).free
            if growth > free - MIN_FREE_BYTES:
                message = (
                    f"the file doesn't fit on the job store's disk, which has {free} bytes free"
                )
                raise PayloadTooLarge(message, hint="Free some space on that disk.")
        self._used += growth
