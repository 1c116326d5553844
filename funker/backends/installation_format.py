"""The format number of all that an installation has stored. `funker.migrations` raises it. Pure."""

from __future__ import annotations

from funker import __version__
from funker.backends.errors import BackendError

#: The only format that this release reads. A change that needs a migration increments it.
FORMAT = 3
#: The format of an installation that has recorded no number.
FIRST_FORMAT = 1


class OtherFormat(BackendError):
    """The installation's data is in a format that this release doesn't read."""


def require_known(stored: int | None) -> None:
    """Raise `OtherFormat` if a later release has migrated the data."""
    if stored is not None and stored > FORMAT:
        raise OtherFormat(
            f"a later release has migrated the stored data to format {stored}, and Funker "
            f"{__version__} reads format {FORMAT}",
            hint="Install that release, or a later one.",
        )


def require_current(stored: int | None) -> None:
    """Raise `OtherFormat` unless the data has this release's format, or no number."""
    require_known(stored)
    if stored is not None and stored < FORMAT:
        raise OtherFormat(
            f"the stored data is from a release before {__version__}",
            hint="Run `funker up`, which migrates it.",
        )
