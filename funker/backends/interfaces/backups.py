"""The backend interface for `funker backup` and `funker restore`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Protocol

from funker.backends.interfaces.info import BackendInfo

if TYPE_CHECKING:
    from funker.backup.archive_format import Summary
    from funker.backup.reader import Archive
    from funker.backup.writer import ArchiveWriter


class BackupManager(BackendInfo, Protocol):
    """Exports and imports the backend's whole state. Methods may also raise `BackupError`."""

    def backup_key(self) -> str:
        """Return the public key that backups are encrypted with, or an empty string."""

    def set_backup_key(self, public_key: str) -> None:
        """Store the public key for later backups."""

    def export_archive(
        self, archive: ArchiveWriter, *, images: bool = True, scheduled: bool = False
    ) -> Summary:
        """Add the state to an archive, while functions and jobs keep running.

        A backend without images ignores `images`. A `scheduled` export and one by a user can run at
        the same time.
        """

    def import_archive(self, archive: Archive, overrides: Mapping[str, str]) -> list[str]:
        """Recreate the state, so that the next `up` starts a paused controller. Return warnings.

        `overrides` are those of that `up`. Can be repeated until `up` has succeeded. Raises
        `TargetInUse` before any change.
        """

    def finish_import(self, archive: Archive) -> None:
        """Restore what needs the controller, after that `up`. Skips volumes that have files."""

    def restore_volumes(self, archive: Archive, names: Collection[str], *, node: str) -> list[str]:
        """Stop the volumes' users, and start them with the archive's files. Return a line for each.

        `node` is empty for the present home, or else this node. Files that the node has are kept in
        another volume.
        """

    def restore_jobs(self, archive: Archive, *, node: str) -> list[str]:
        """Like `restore_volumes`, for the job store. The controller stays paused afterwards."""
