"""The backend interface with which a deploy or a canary narrows a function's access."""

from __future__ import annotations

from typing import Protocol

from funker.backends.interfaces.connections import Connector
from funker.spec.access import Access


class AccessManager(Connector, Protocol):
    """Reads and limits the access of functions."""

    def access(self, name: str) -> Access | None:
        """Return what a function and its upcoming version allow, by full name.

        None if the function is missing, or part of a stack.
        """

    def set_upcoming_access(self, name: str, upcoming: Access | None) -> Access | None:
        """Set `OtherVersions.upcoming`, and return its former value. No replica is replaced.

        Raises `Removed`, or `Overtaken` if the caller has lost the function's operation record.
        """
