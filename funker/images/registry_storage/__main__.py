"""Checks or cleans up the registry's volume, and prints the result as one line of JSON.

check ROOT REPOSITORY@HASH...   the disk's space, and the positions of the missing images
collect ROOT KEEP_S HASH...     removes unused images. The hashes are those of the images in use
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from funker.images.registry_storage.layout import Storage
from funker.telemetry.disk_space import DiskSpace

#: Keeps the output within 16 KiB, where Docker splits a line of a log.
_MAX_REPORTED_IMAGES = 2000


def check(root: Path, images: Sequence[str]) -> dict[str, Any]:
    storage = Storage(root)
    missing = [
        index for index, image in enumerate(images) if not storage.has_image(*image.split("@"))
    ]
    space = DiskSpace.from_statvfs(os.statvfs(root))
    return {"space": space._asdict(), "missing": missing[:_MAX_REPORTED_IMAGES]}


def collect(root: Path, keep_s: float, needed: Sequence[str]) -> dict[str, Any]:
    from funker.images.registry_storage import collector  # imports the docker library

    # Held until the process exits. The collector of a previous reconciler may still be running.
    fcntl.flock(os.open(root, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    return collector.collect(Storage(root), set(needed), keep=keep_s, now=time.time())._asdict()


def main() -> None:
    command, root, *arguments = sys.argv[1:]
    if command == "collect":
        result = collect(Path(root), float(arguments[0]), arguments[1:])
    else:
        result = check(Path(root), arguments)
    print(json.dumps(result, separators=(",", ":")))


if __name__ == "__main__":
    main()
