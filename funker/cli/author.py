"""Records who deploys, for `funker versions`."""

from __future__ import annotations

import getpass
import os
import socket
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker.spec.versions import About


def who(message: str | None, place: Path | None = None) -> About:
    """`place` is the deployed source or project, whose git commit is recorded."""
    from funker.images.source.git_command import commit_of
    from funker.spec.versions import About

    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # the user of a container may have no name
        user = str(os.getuid())
    return About(
        by=f"{user}@{socket.gethostname()}",
        message=message or "",
        commit=commit_of(place) if place else "",
    )
