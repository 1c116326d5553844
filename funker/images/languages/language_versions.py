"""Default and minimum versions of Python, Node.js and their tools."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable

#: The base image of functions and of the controller, unless `--base` or FUNKER_BASE overrides it.
DEFAULT_BASE = "python:3.15-slim"
#: The Python of that image.
DEFAULT_PYTHON = (3, 15)
#: The oldest Python that a function's base image may have.
OLDEST_PYTHON = (3, 11)
#: Every replica needs this library. Pinned, so that all machines build the same runtime.
PYZMQ = "27.3.0"
#: uv installs from pyproject.toml and lock files. Older versions can't export pylock.toml.
UV = "uv>=0.6.15"

#: The major version of Node.js for base images without it.
DEFAULT_NODE = 26
#: The official image from which they get it.
DEFAULT_NODE_IMAGE = f"node:{DEFAULT_NODE}-slim"
#: The oldest supported major version of Node.js.
OLDEST_NODE = 18
#: The oldest Node.js that runs TypeScript without a compile step.
OLDEST_NODE_FOR_TYPESCRIPT = (22, 18)


def has_newer_python(
    environment: Iterable[str], ours: tuple[int, int] = sys.version_info[:2]
) -> bool:
    """Return whether an image's Python is newer than this one, which may not parse its syntax.

    Official images set PYTHON_VERSION. For other images, the build finds syntax errors.
    """
    for variable in environment:
        match = re.match(r"PYTHON_VERSION=(\d+)\.(\d+)", variable)
        if match:
            return (int(match[1]), int(match[2])) > ours
    return False
