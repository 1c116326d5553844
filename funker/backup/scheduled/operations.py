"""Tests a destination, makes a backup there, and lists those that it has.

Archives are removed only after a new one is complete, as `retention` decides.
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import IO, Protocol

from funker.backup.archive_format import ArchiveInfo, Summary
from funker.backup.errors import BackupError, BadDestination
from funker.backup.scheduled import names, retention, settings
from funker.backup.scheduled.directory import Directory
from funker.backup.scheduled.names import ArchiveName
from funker.backup.scheduled.settings import BucketUrl, Login
from funker.backup.scheduled.task import Backup, Request
from funker.backup.streams import chunks_of
from funker.backup.writer import write_error
from funker.progress_log import report_warning

#: How far the clock of the machine that made a backup may be ahead of this one's.
_MAX_ARCHIVE_CLOCK_SKEW_S = 3600.0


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
    _write_own_name(destination, name)
    try:
        with destination.reading(name) as file:
            is_stored = file.read(len(name)) == name.encode()
        if not is_stored or name not in destination.file_names():
            raise BackupError(f"{destination} doesn't keep a test file", hint="Check the server.")
    finally:
        destination.remove(name)


def _write_own_name(destination: Destination, name: str) -> None:
    with destination.writing(name) as file:
        try:
            file.write(name.encode())
        except OSError as error:
            raise write_error(error) from error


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
        summary, protected = Summary(contents={}), request.protected  # its content is unknown
    else:
        name = ArchiveName(request.started_at, request.owner)
        with destination.writing(str(name)) as file:
            info = write(file)
        size, sha256, summary = info.size, info.sha256, info.summary
        protected = retention.protected_after(request.protected, summary, name, existing)
    surplus = retention.expired(existing, name, keep, protected)
    removed, retention_error = _remove_unleased(destination, surplus, now=request.started_at)
    return Backup(
        created=name.created,
        location=f"{destination}/{name}",
        size=size,
        sha256=sha256,
        omitted=summary.omitted,
        failed=summary.failed,
        protected=protected,
        removed=removed,
        retention_error=retention_error,
    )


def _remove_unleased(
    destination: Destination, archives: Sequence[ArchiveName], *, now: int
) -> tuple[list[str], str]:
    """Remove archives and expired leases. Return the removed archives, and why others stay."""
    try:  # again, because a restore may have begun during the backup
        leases = [*retention.leases(destination.file_names())]
    except BackupError as error:
        return [], error.message
    leased = {lease.archive for lease in leases if lease.expires > now}
    unleased = [name for name in map(str, archives) if name not in leased]
    removed, problem = [], ""
    for name in (*unleased, *(str(lease) for lease in leases if lease.expires <= now)):
        try:
            destination.remove(name)
            removed.append(name)
        except BackupError as error:  # one locked archive must not keep all later ones
            problem = error.message
    return [name for name in removed if name in unleased], problem


@contextlib.contextmanager
def leased(destination: Destination, name: str) -> Iterator[None]:
    """Keep retention from removing an archive during the block, if it is a scheduled one."""
    lease = retention.Lease(name, int(time.time()) + retention.LEASE_S, secrets.token_hex(4))

    def release() -> None:
        with contextlib.suppress(BackupError):  # it expires
            destination.remove(str(lease))

    with contextlib.ExitStack() as stack:
        try:
            if names.archives([name]):
                _write_own_name(destination, str(lease))
                stack.callback(release)
        except BackupError as error:  # read access must be enough after a disaster
            report_warning(f"a running controller may remove {name} meanwhile: {error.message}")
        yield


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
