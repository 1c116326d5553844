"""Tests a destination, makes a backup there, and lists those that it has.

Archives are removed only after a new one is complete, and only those of the same controller. The
last one that has a volume stays for as long as newer backups fail to save that volume. The
last one with data that has been given up stays until the user deletes it.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import IO, Protocol

from funker.backup.archive_format import ArchiveInfo, Summary
from funker.backup.errors import BackupError, BadDestination
from funker.backup.scheduled import names, settings
from funker.backup.scheduled.directory import Directory
from funker.backup.scheduled.names import ArchiveName
from funker.backup.scheduled.settings import BucketUrl, Login
from funker.backup.scheduled.task import Backup, Request
from funker.backup.streams import chunks_of
from funker.backup.writer import write_error

#: How far the clock of the machine that made a backup may be ahead of this one's.
_MAX_ARCHIVE_CLOCK_SKEW_S = 3600.0
#: In `last_saved`, follows the name of a volume in the key of data that has been given up.
_GIVEN_UP = ", given up after "


class Destination(Protocol):
    """A flat collection of files. Its `str` is its location. Methods raise `BackupError`."""

    def file_names(self) -> list[str]: ...

    def writing(self, name: str) -> AbstractContextManager[IO[bytes]]:
        """Yield a stream whose file exists only once the block has succeeded."""

    def reading(self, name: str) -> AbstractContextManager[IO[bytes]]:
        """Yield a seekable file."""

    def remove(self, name: str) -> None: ...

    def remove_unfinished(self, owner: str) -> None:
        """Remove what this controller's killed backups have left."""


def open_destination(
    location: BucketUrl | Path,
    variables: Mapping[str, str],
    login: Login | None = None,
    *,
    fail_fast: bool = False,
) -> Destination:
    """Open a bucket with `login` or else the stored one, or a directory. Raises `BackupError`.

    With `fail_fast`, a bucket's outage is an error at once.
    """
    if isinstance(location, Path):
        mount = variables.get(settings.MOUNT)
        return Directory(location, mount=Path(mount) if mount else None)
    from funker.backup.scheduled.bucket import Bucket  # only buckets need its large library

    return Bucket(location, login or settings.read_login(variables), fail_fast=fail_fast)


def check_access(destination: Destination) -> None:
    """List, write, read and remove a test file. Raises `BackupError`."""
    name = f"funker-test-{secrets.token_hex(4)}"
    destination.file_names()
    with destination.writing(name) as file:
        try:
            file.write(name.encode())
        except OSError as error:
            raise write_error(error) from error
    try:
        with destination.reading(name) as file:
            is_stored = file.read(len(name)) == name.encode()
        if not is_stored or name not in destination.file_names():
            raise BackupError(f"{destination} doesn't keep a test file", hint="Check the server.")
    finally:
        destination.remove(name)


def back_up(
    destination: Destination, request: Request, write: Callable[[IO[bytes]], ArchiveInfo], keep: int
) -> Backup:
    """Write an archive unless an earlier attempt has, then apply the retention."""
    existing = names.archives(destination.file_names())
    destination.remove_unfinished(request.owner)
    completed = [
        name
        for name in existing
        if name.owner == request.owner and request.due_at <= name.created <= request.started_at
    ]
    if completed:
        name = completed[-1]
        size, sha256 = _measure(destination, name)
        summary, last_saved = Summary(contents={}), request.last_saved  # its content is unknown
    else:
        name = ArchiveName(request.started_at, request.owner)
        with destination.writing(str(name)) as file:
            info = write(file)
        size, sha256, summary = info.size, info.sha256, info.summary
        last_saved = _last_saved(request.last_saved, summary, name, existing)
    removed = []
    retention_error = ""
    for old in map(str, names.expired(existing, name, keep, last_saved.values())):
        try:
            destination.remove(old)
            removed.append(old)
        except BackupError as error:  # one locked archive must not keep all later ones
            retention_error = error.message
    return Backup(
        created=name.created,
        location=f"{destination}/{name}",
        size=size,
        sha256=sha256,
        omitted=summary.omitted,
        failed=summary.failed,
        last_saved=last_saved,
        removed=removed,
        retention_error=retention_error,
    )


def _last_saved(
    before: Mapping[str, int], summary: Summary, new: ArchiveName, existing: Sequence[ArchiveName]
) -> dict[str, int]:
    """Return the times of the archives to keep, by the data that only they have."""
    times = [old.created for old in existing if old.owner == new.owner]
    # A volume without an entry may be in the previous archive, as after an upgrade.
    previous = max(times, default=0)
    kept = {data: at for data, at in before.items() if _GIVEN_UP in data and at in times}
    kept |= {name: before.get(name, previous) for name in summary.failed}
    for volume in summary.volumes:
        if (at := before.get(volume.name, new.created)) < min(volume.given_up_at, new.created):
            kept[f"{volume.name}{_GIVEN_UP}{at}"] = at
        kept[volume.name] = new.created
    return kept


def _measure(destination: Destination, name: ArchiveName) -> tuple[int, str]:
    """Return an archive's size and SHA-256."""
    digest = hashlib.sha256()
    with destination.reading(str(name)) as file:
        for chunk in chunks_of(file):
            digest.update(chunk)
        return file.tell(), digest.hexdigest()


def stored(source: str, variables: Mapping[str, str]) -> tuple[Destination, list[str]]:
    """Return a directory or a bucket, and the names of its archives, newest first.

    A URL that ends in `.age` names one archive. Raises `BackupError`.
    """
    name = ""
    if settings.is_url(source):
        url = settings.parse_url(source)
        if url.path.endswith(".age"):
            prefix, _, name = url.path.rpartition("/")
            url = url._replace(path=prefix)
        destination = open_destination(url, {}, Login.parse(variables.get(settings.LOGIN, "")))
    else:
        destination = Directory(Path(source))
    return destination, [name] if name else _newest_first(destination)


def _newest_first(destination: Destination) -> list[str]:
    archives = names.archives(destination.file_names())
    newest = {name.owner: name for name in archives}
    if not newest:
        raise BadDestination(
            f"{destination} has no scheduled backup",
            hint="Give the destination of `funker up --backup`, or the archive itself.",
        )
    # After a disaster, the newest archive could be that of a new, empty controller.
    if len(newest) > 1:
        listed = ", ".join(map(str, sorted(newest.values())))
        raise BadDestination(
            f"{destination} has backups of several controllers. Their newest are {listed}",
            hint="Add the archive's name to the path.",
        )
    (name,) = newest.values()
    if name.created > time.time() + _MAX_ARCHIVE_CLOCK_SKEW_S:
        raise BadDestination(
            f"{destination}/{name} is dated in the future, so it may not be the newest backup",
            hint="Add an archive's name to the path.",
        )
    return [*map(str, reversed(archives))]
