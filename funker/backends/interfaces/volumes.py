"""The backend interfaces for `funker volume` and `deploy.volume_owners`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from funker.backends.models import HomeChange, VolumeReport


class VolumeClaims(Protocol):
    """Records the project that first used each volume. Like the volume, this outlives its users."""

    def volume_projects(self) -> dict[str, str]:
        """Return the name of each claimed volume's project."""

    def claim_volume(self, volume: str, project: str) -> None:
        """Record the volume's project, unless it has one."""


class VolumeManager(Protocol):
    """A volume is given by its name or its bind mount's path, and a node by its name or ID."""

    def volumes(self) -> list[VolumeReport]:
        """Return the volumes whose data is on one node, sorted by name."""

    def set_volume_home(self, name: str, node: str, *, empty: bool, force: bool) -> HomeChange:
        """Make the node's copy the one that all users get. Nothing is copied or deleted.

        `empty` says whether that copy has no files. If that is wrong, nothing is changed.
        Otherwise the users stay stopped. `force` allows leaving a home that is still in the swarm.
        """

    def move_volume(
        self, name: str, node: str, *, replace: bool, on_progress: Callable[[int, int], None]
    ) -> list[str]:
        """Stop the volume's users, copy all their volumes to the node, and start them there.

        Returns the names of those volumes. `replace` allows deleting the node's own copies.
        `on_progress` gets the bytes that are copied, and an estimate of the total.
        """
