"""Finds out which images an engine lacks.

As a program, it takes image IDs, and prints the positions of the missing ones as JSON.
"""

from __future__ import annotations

import contextlib
import json
import sys

from docker import DockerClient, from_env
from docker.errors import ImageNotFound


def is_missing(engine: DockerClient, image: str) -> bool:
    """Whether the engine has responded that it has no such image. Other errors are raised."""
    try:
        engine.images.get(image)
    except ImageNotFound:
        return True
    return False


def main() -> None:
    with contextlib.closing(from_env()) as engine:
        missing = [index for index, image in enumerate(sys.argv[1:]) if is_missing(engine, image)]
    print(json.dumps({"missing": missing}, separators=(",", ":")))


if __name__ == "__main__":
    main()
