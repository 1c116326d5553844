"""The wording of warnings about data outside of volumes. Pure."""

from __future__ import annotations

from collections.abc import Sequence

VOLUME_HINT = (
    "To keep data, deploy with `--mount source=NAME,target=/data`, and write to the directory in "
    "the variable FUNKER_VOLUME_DATA"
)
COMMAND_ENDS = "with the command's files"
_REPLICA_ENDS = "with the replica"


def loss_warning(databases: Sequence[str], *, when: str = _REPLICA_ENDS) -> str:
    """Return the warning for databases in a directory that is deleted `when`."""
    subject = "the databases {} are" if len(databases) > 1 else "the database {} is"
    names = ", ".join(databases)
    return f"{subject.format(names)} on no volume, and will be deleted {when}. {VOLUME_HINT}"
