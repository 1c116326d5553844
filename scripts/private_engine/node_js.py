"""The machine's Node.js, which the tests use, and from which the lab makes `node:26-slim`."""

from __future__ import annotations

import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from private_engine.commands import run
from private_engine.errors import LabError

MAJOR = (Path(__file__).parents[2] / ".node-version").read_text().strip()
#: Funker copies Node.js from this image, and doesn't pull it if the engine has it.
IMAGE = f"node:{MAJOR}-slim"


def find() -> Path | None:
    """Return the real path of the `node` on PATH, or None if it is missing or another version."""
    node = shutil.which("node")
    if node is None or not run(node, "--version").startswith(f"v{MAJOR}."):
        return None
    return Path(run(node, "--print", "process.execPath").strip())


def require() -> Path:
    """Like `find`, but raises LabError."""
    if node := find():
        return node
    raise LabError(
        f"the tests need Node.js {MAJOR} as `node` on the PATH",
        hint="install it from https://nodejs.org/en/download",
    )


@contextmanager
def image_files() -> Iterator[IO[bytes]]:
    """Yield a tar file with `node` and npm, at the paths that they have in the official image."""
    node = require()
    with tempfile.TemporaryFile() as file:
        with tarfile.open(fileobj=file, mode="w") as tar:
            tar.add(node, "usr/local/bin/node")
            tar.add(node.parents[1] / "lib/node_modules/npm", "usr/local/lib/node_modules/npm")
        file.seek(0)
        yield file
