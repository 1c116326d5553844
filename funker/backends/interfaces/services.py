"""The backend interface for adopted services and `funker up --traefik`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from funker.adoption.service import ServiceDescription

if TYPE_CHECKING:
    from funker.adoption.inventory import Inventory


class ServiceManager(Protocol):
    """Reads and changes a swarm's ordinary services."""

    def inventory(self, inspected: Sequence[str] = ()) -> Inventory:
        """Return all services, for `funker adopt`. Only a swarm has any: others raise an error.

        The containers of the `inspected` ones are searched for written files, where possible.
        """

    def describe_services(self) -> list[ServiceDescription]:
        """Describe all services of a swarm, adopted or not. Others raise `Unsupported`."""

    def scale_adopted(self, name: str, replicas: int | None) -> None:
        """Set the owner's count. At 0, nothing wakes the service, until another count or None."""

    def roll_back_adopted(self, name: str) -> bool:
        """Undo the owner's last change. Return whether that was more than a count."""

    def read_text(self, service: str, path: str) -> str | None:
        """Return the text of a file, or of all files below a directory, in a service's container.

        Empty if the path doesn't exist, and None if it can't be read completely, as on another
        node. Only a swarm has services.
        """

    def add_options(
        self, service: str, *, arguments: Sequence[str] = (), variables: Sequence[str] = ()
    ) -> None:
        """Add arguments, or variables as `NAME=VALUE`, to a service, and wait until it runs again.

        Raises `DeployFailed` after restoring the service if it doesn't. Only a swarm has services.
        """
