"""A temporary directory for a build, which is also removed if the process exits meanwhile.

A project's functions are built in daemon threads, which Ctrl-C ends without running their cleanup.
`TemporaryDirectory` removes itself at exit, but doesn't wait for a removal that has already begun.
"""

from __future__ import annotations

import atexit
import contextlib
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def temporary_directory(prefix: str, *, parent: Path | None = None) -> Iterator[Path]:
    """Yield a new directory in `parent`, or in the system's temporary directory."""
    directory = tempfile.TemporaryDirectory(prefix=prefix, dir=parent)
    lock = threading.Lock()

    def remove() -> None:
        with lock:
            directory.cleanup()

    atexit.register(remove)
    try:
        yield Path(directory.name)
    finally:
        remove()
        atexit.unregister(remove)
