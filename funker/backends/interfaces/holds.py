"""The backend interface for `funker wake` and `funker sleep`."""

from __future__ import annotations

from typing import Protocol


class HoldManager(Protocol):
    """Keeps a function or an adopted service awake, by its full name."""

    def held_until(self, name: str) -> float:
        """Return the Unix time at which the hold ends or has ended. 0 if there is none."""

    def hold_awake(self, name: str, until: float) -> None:
        """Replace the hold with one that ends at this Unix time. 0 only removes it."""

    def request_sleep(self, name: str, until: float) -> None:
        """Skip the idle time until this Unix time. 0 withdraws the request."""
