"""The exceptions of backups and restores. Each carries a hint that tells the user what to do."""

from __future__ import annotations

from funker.protocol.errors import FunkerError


class BackupError(FunkerError):
    """Raised when a backup or a restore fails. The base class of the other errors."""


class BadKey(BackupError):
    """Raised when a backup key is missing or invalid, or doesn't decrypt the archive."""

    exit_code = 2


class BadArchive(BackupError):
    """Raised when an archive is truncated, corrupt, or breaks the rules of the format."""

    exit_code = 2

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"the archive can't be used: {reason}",
            hint="Copy it again from where it is stored, or use another backup.",
        )


class IncompatibleArchive(BackupError):
    """Raised when an archive is from a later release, or from the other backend."""

    exit_code = 2


class TargetInUse(BackupError):
    """Raised when a restore would overwrite something. Nothing was changed."""

    exit_code = 2


class RestoreIncomplete(BackupError):
    """Raised when a command needs an interrupted restore to be completed first."""

    exit_code = 2


class BadDestination(BackupError):
    """Raised for an invalid bucket, login or directory, or a file that must not be overwritten."""

    exit_code = 2
