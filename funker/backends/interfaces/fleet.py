"""The backend interface for the reconciler's loop."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from funker.backends.models import (
    AdoptedAction,
    AdoptedObservation,
    Observation,
)
from funker.protocol.errors import FunkerError
from funker.spec.access import Exposure


class Fleet(Protocol):
    """The reconciler's view of a backend: observes and scales its functions.

    Not thread-safe, except that `wait` may run concurrently with the other methods.
    """

    def observe(self) -> Observation:
        """Read the backend once, and start its own upkeep without waiting for that."""

    def observe_adopted(self) -> AdoptedObservation:
        """Observe only the adopted services, whose tasks may change between two passes."""

    def act_on_adopted(self, name: str, action: AdoptedAction) -> None:
        """Store a record, start an inspection, or roll back. Later observations show the result."""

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
