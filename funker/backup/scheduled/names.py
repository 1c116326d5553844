"""The names of scheduled archives. Pure.

A name like `funker-20260131T030000Z-1f3a9c0b.age` has the time of the backup, and a random ID of
the controller that made it. Controllers that share a destination therefore keep each other's
archives.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

#: A regular expression for the ID of a controller.
OWNER_PATTERN = "[0-9a-f]{8}"
_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(rf"funker-([0-9]{{8}}T[0-9]{{6}}Z)-({OWNER_PATTERN})\.age")


class ArchiveName(NamedTuple):
    #: Unix time, in seconds.
    created: int
    #: The ID of the controller.
    owner: str

    def __str__(self) -> str:
        return f"funker-{datetime.fromtimestamp(self.created, UTC):{_TIME_FORMAT}}-{self.owner}.age"


def archives(file_names: Iterable[str]) -> list[ArchiveName]:
    """Return the scheduled archives among these files, oldest first."""
    found = []
    for match in filter(None, map(_NAME.fullmatch, file_names)):
        with contextlib.suppress(ValueError):  # not a date
            created = datetime.strptime(match[1], _TIME_FORMAT).replace(tzinfo=UTC)
            found.append(ArchiveName(int(created.timestamp()), match[2]))
    return sorted(found)
