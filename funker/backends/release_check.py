"""The version check between a command and the controller."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from funker import __version__
from funker.backends.errors import BackendError

if TYPE_CHECKING:
    from funker.client.transport.base import RouterQueries


class OtherRelease(BackendError):
    """Raised instead of changing something under a controller of another release."""


def require_same_release(release: str | None) -> None:
    """Raise `OtherRelease` unless the controller has this release. None means no controller."""
    if release is None or release == __version__:
        return
    hint = f"Install the controller's release: `pip install funker-swarm=={release}`."
    if release_numbers(release) < release_numbers(__version__):
        hint = "Upgrade the controller with `funker up`, or use the command of its release."
    controller = f"funker {release}" if release else "from an earlier release"
    raise OtherRelease(
        f"the controller is {controller}, and this command is funker {__version__}", hint=hint
    )


def router_release(router: RouterQueries) -> str:
    """Return the controller's release, for a command that has only a key. Raises `CallError`."""
    return str(router.query("status").get("release", ""))


def release_numbers(release: str) -> list[int]:
    """Return a key by which releases are ordered. An empty name is the oldest."""
    return [int(number) for number in re.findall(r"\d+", release)]
