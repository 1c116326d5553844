"""The backend interface for the reconciler's loop."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from funker.backends.models import (
    AdoptedAction,
    AdoptedObservation,
    DeployedFunction,
    Holds,
    Measurement,
)
from funker.protocol.conditions import Condition
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import Key
from funker.spec.access import Exposure


class Fleet(Protocol):
    """The reconciler's view of a backend: observes and scales its functions.

    Not thread-safe, except that `wait` may run concurrently with the other methods.
    """

    def observe(self) -> list[DeployedFunction]:
        """Return all functions, including those from stack files, sorted by name."""

    def observe_adopted(self) -> AdoptedObservation:
        """Return the adopted services, and those that are being handed back, sorted by name."""

    def act_on_adopted(self, name: str, action: AdoptedAction) -> None:
        """Store a record, start an inspection, or roll back. Later observations show the result."""

    def measurement(self) -> Measurement:
        """Return the latest measurement of the observed services, without waiting for one."""

    def lost_nodes(self) -> list[str]:
        """Return the names of the nodes that were down at the last `observe`."""

    def nat_networks(self) -> list[str]:
        """Return the addresses and networks with which Docker replaces those of clients."""

    def conditions(self) -> list[Condition]:
        """Return the known problems with images and their storage, without waiting for a check."""

    def keys(self) -> list[Key]:
        """Return all keys except the controller's own, including the observed functions' keys."""

    def holds(self) -> Holds:
        """Return the current holds, and remove those that have ended."""

    def wait(self, seconds: float) -> None:
        """Block until something may have changed, for at most `seconds`."""

    def scale(self, replica_counts: Mapping[str, int]) -> dict[str, FunkerError]:
        """Apply the autoscaler's replica counts, and return the errors. Both are by function name.

        All functions are scaled in one batch, because hundreds may receive calls at the same
        moment. Functions that a user has just pinned keep their count.
        """

    def revive(self, name: str) -> bool:
        """Start missing replicas and stop surplus ones that the backend has lost track of.

        Returns whether replicas were started.
        """

    def restore_version(self, name: str, version: str, *, replacing: str) -> list[Exposure] | None:
        """Restore a previously observed version of a stack's function, but not its wider access.

        Returns what was left out, or None if the version is no longer available, or the function
        has neither it nor `replacing`. Idempotent.
        """
