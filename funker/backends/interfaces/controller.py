"""The backend interface for `funker up`, `down` and `nodes`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from funker.backends.interfaces.info import BackendInfo
from funker.backends.models import (
    NodeReport,
)


class ControllerManager(BackendInfo, Protocol):
    """Starts and stops the controller, and reports where it runs."""

    def controller_release(self) -> str | None:
        """Return the controller's release: empty if it reports none, None without a controller."""

    def check_runtimes(self, *, pull: bool) -> dict[str, str]:
        """Raise `RuntimeTooOld` if the controller of this release would refuse a function.

        Return why the runtime is unknown, for each function whose image can't be inspected.
        """

    def up(self, overrides: Mapping[str, str], *, reset: bool = False) -> list[str]:
        """Start or update the controller, and wait until it responds. Return a line per change.

        `overrides` maps variables of `CONTROLLER_SETTINGS` to values; an empty value restores the
        default. Other settings keep their value from the last `up`, or with `reset` get their
        default.
        """

    def preview_up(self, overrides: Mapping[str, str], *, reset: bool = False) -> list[str]:
        """Return the steps that `up` would take, without any secret. Change nothing."""

    def stored_format(self) -> int | None:
        """Return the format number of the stored data, or None if there is none."""

    def stopped_by_mtu(self, mtu: int) -> list[str]:
        """Return the names of the services that `up` would stop to give the networks this MTU."""

    def down(self) -> list[str]:
        """Stop the controller but keep the functions, and wake adopted services.

        Return a line per change.
        """

    def nodes(self) -> list[NodeReport]:
        """Return what runs on each node, and whether large packets reach it, sorted by name."""
