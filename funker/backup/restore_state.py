"""Decides whether a restore may start or continue. Pure.

A restore stores a marker before its first change, and the next successful `up` removes it.

- While the marker says that the import is incomplete, `up` is refused. So nothing has used the
  imported state, and the same archive can be imported again.
- Once the import is complete, repeating the restore only starts the controller.
"""

from __future__ import annotations

from collections.abc import Sequence

from pydantic import BaseModel

from funker.backup.errors import RestoreIncomplete, TargetInUse


class RestoreMarker(BaseModel, frozen=True):
    #: The SHA-256 of the archive.
    archive: str
    is_imported: bool = False


def needs_import(
    marker: RestoreMarker | None, archive: str, *, existing: Sequence[str], cleanup_hint: str
) -> bool:
    """Return whether the archive with this SHA-256 has yet to be imported.

    `existing` describes what the target has that a restore could overwrite, and `cleanup_hint` how
    to get an empty target. Raises `TargetInUse`.
    """
    if marker is None:
        if existing:
            more = f" and {len(existing) - 3} more" if len(existing) > 3 else ""
            raise TargetInUse(
                f"the restore's target is in use: it has {', '.join(existing[:3])}{more}",
                hint=f"Nothing was changed. {cleanup_hint}",
            )
        return True
    if marker.archive != archive:
        raise TargetInUse(
            f"the restore of another archive was interrupted (SHA-256 {marker.archive[:12]})",
            hint=f"Repeat it with that archive. {cleanup_hint}",
        )
    return not marker.is_imported


def require_complete(marker: RestoreMarker | None) -> None:
    """Raise `RestoreIncomplete` if only a part of an archive has been imported."""
    if marker is not None and not marker.is_imported:
        raise RestoreIncomplete(
            "a restore was interrupted, or is still running",
            hint="Run `funker restore` again, with the same archive.",
        )
