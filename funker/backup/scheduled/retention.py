"""Decides which scheduled archives to remove once a new one is complete. Pure.

A controller removes only its own archives. Besides its newest ones, it keeps

- the last one that has a volume, for as long as newer backups fail to save that volume;
- the last one with data that has been given up, until the user deletes it;
- each one that a restore has leased.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from funker.backup.archive_format import Summary
from funker.backup.scheduled.names import ArchiveName
from funker.backup.scheduled.task import Protected

#: How long the lease of a killed restore lasts.
LEASE_S = 24 * 3600
_LEASE_NAME = re.compile(r"restore-of-(.+)-until-([0-9]+)-([0-9a-f]+)")


class Lease(NamedTuple):
    """A file beside an archive, because a restore may have no access to the controller."""

    archive: str
    #: Unix time, in seconds.
    expires: int
    #: Tells the restores of one archive apart.
    id: str

    def __str__(self) -> str:
        return f"restore-of-{self.archive}-until-{self.expires}-{self.id}"


def protected_after(
    before: Protected, summary: Summary, new: ArchiveName, existing: Sequence[ArchiveName]
) -> Protected:
    """Return what is protected once the archive `new`, which has this summary, is complete."""
    times = {old.created for old in existing if old.owner == new.owner}

    def last_with(name: str, until: float) -> int:
        # A volume without an entry may be in any archive, as after an upgrade.
        return before.last_saved.get(name) or max((at for at in times if at < until), default=0)

    saved = {*(volume.name for volume in summary.volumes), *summary.given_up_at}
    last_saved = dict.fromkeys(saved, new.created)
    last_saved |= {name: last_with(name, new.created) for name in summary.failed}
    given_up = {
        created for name, at in summary.given_up_at.items() if (created := last_with(name, at)) < at
    }
    return Protected(last_saved=last_saved, given_up=(before.given_up | given_up) & times)


def leases(file_names: Iterable[str]) -> Iterator[Lease]:
    for match in filter(None, map(_LEASE_NAME.fullmatch, file_names)):
        yield Lease(match[1], int(match[2]), match[3])


def expired(
    existing: Iterable[ArchiveName], new: ArchiveName, keep: int, protected: Protected
) -> list[ArchiveName]:
    """Return the archives to remove unless they are leased, oldest first.

    Archives with a later time than `new` stay and don't count, because either clock may be wrong.
    """
    earlier = sorted(name for name in existing if name.owner == new.owner and name < new)
    surplus = earlier[: max(0, len(earlier) - (keep - 1))]
    times = {*protected.last_saved.values(), *protected.given_up}
    return [name for name in surplus if name.created not in times]
