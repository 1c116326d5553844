"""The interfaces for `funker scale`, `restart`, `wake` and `sleep`, and automatic restarts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class ReplicaManager(Protocol):
    """Scales and restarts a function's replicas, without changing its version."""

    def scale(self, name: str, replicas: int, *, wait: bool = True) -> None:
        """Set the replica count. With `wait`, block until that many replicas are running.

        An autoscaled function is pinned to this count.
        """

    def unpin(self, name: str) -> None:
        """Return control of the replica count to the autoscaler.

        Raises `NoPolicy` if the function has no scaling policy.
        """

    def restart(
        self, name: str, *, only_if: Callable[[], bool] | None = None, url_check: bool = True
    ) -> int:
        """Replace the replicas with a rolling restart, and return their number.

        The version stays the same. If a new replica fails, the old ones keep serving, and this
        raises the same errors as `deploy`. A function without replicas is left as it is.
        With `url_check`, an app whose deploys have the URL check must pass it.

        `only_if` marks an automatic restart, which gives way to any other change. If it is false
        after the preflight, nothing is replaced, and the result is 0.
        """


class HoldManager(Protocol):
    """Keeps a function or an adopted service awake, by its full name."""

    def held_until(self, name: str) -> float:
        """Return the Unix time at which the hold ends or has ended. 0 if there is none."""

    def hold_awake(self, name: str, until: float) -> None:
        """Replace the hold with one that ends at this Unix time. 0 only removes it."""

    def request_sleep(self, name: str, until: float) -> None:
        """Skip the idle time until this Unix time. 0 withdraws the request."""
