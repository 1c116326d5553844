"""Checks that this system and this build of Python can run a local controller."""

from __future__ import annotations

import os
import sys
from importlib.util import find_spec

from funker.backends.errors import ControllerFailed
from funker.util import linux_calls

#: The extension modules that Python leaves out if their libraries are missing when it is built.
_OPTIONAL_MODULES = {"_ctypes": "ctypes", "_sqlite3": "sqlite3", "_ssl": "ssl", "zlib": "zlib"}


def check_requirements() -> None:
    """Raise `ControllerFailed` with the first requirement that isn't met."""
    if sys.platform != "linux":
        raise ControllerFailed(
            f"the local backend needs Linux, and this system is {sys.platform}",
            hint="Use a swarm, for example with DOCKER_HOST=ssh://USER@HOST, or a Linux virtual "
            "machine.",
        )
    if missing := [name for module, name in _OPTIONAL_MODULES.items() if not find_spec(module)]:
        raise ControllerFailed(
            f"the local backend needs {', '.join(missing)}, which this Python was built without",
            hint="Install Funker with another Python, for example from `uv python install`.",
        )
    try:
        os.close(linux_calls.pidfd_open(os.getpid()))
    except OSError as error:
        raise ControllerFailed(
            f"the local backend needs the system call pidfd_open, which fails: {error.strerror}",
            hint="Use Linux 5.3 or later. In a container, its seccomp profile must allow the call.",
        ) from None
