"""The request that a backup process gets as its argument, and the result that it prints. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from pydantic import BaseModel, ValidationError

from funker.backup.errors import BackupError

#: The backup process's module. Without an argument, it only tests the destination.
BACKUP_MODULE = "funker.backends.backup_worker"
#: A backup process is stopped after this long.
BACKUP_TIMEOUT_S = 12 * 3600.0


class Protected(BaseModel, frozen=True):
    """The archives with data that no newer one may have, by their times."""

    #: The newest archive that has each volume, by the volume's name.
    last_saved: dict[str, int] = {}
    #: The last archives with data that has been given up.
    given_up: frozenset[int] = frozenset()


class Request(BaseModel, frozen=True):
    #: The ID of the controller.
    owner: str
    #: The Unix time at which the backup became due. An archive since then fulfills the request.
    due_at: int
    #: The Unix time for the name of a new archive.
    started_at: int
    protected: Protected = Protected()


class Backup(BaseModel, frozen=True):
    """A finished archive at the destination."""

    created: int
    location: str
    size: int
    sha256: str
    #: What the archive leaves out.
    omitted: list[str] = []
    #: Why each volume that couldn't be saved is missing, by name.
    failed: dict[str, str] = {}
    #: The request's `protected`, after this backup.
    protected: Protected = Protected()
    #: The names of the archives that retention has removed.
    removed: list[str] = []
    #: Why retention has failed. Empty if it hasn't.
    retention_error: str = ""


class Result(BaseModel, frozen=True):
    #: None after an error, and after a test of the destination.
    backup: Backup | None
    error: str = ""
    hint: str = ""


def parse_output(lines: Sequence[str], exit_reason: str) -> Backup | None:
    """Return the result in a backup process's output. Raises `BackupError` if it has failed."""
    for line in reversed(lines):
        with contextlib.suppress(ValidationError):
            result = Result.model_validate_json(line)
            if result.error:
                raise BackupError(result.error, hint=result.hint)
            return result.backup
    raise BackupError(f"the backup process has no result: {exit_reason}")


def timed_out() -> BackupError:
    return BackupError(
        "the backup process didn't finish in time",
        hint="Check the destination. `funker up --no-backup-images` makes archives smaller.",
    )
