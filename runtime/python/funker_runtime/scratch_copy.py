"""Gives a local replica a private, writable copy of its files, as a container would have."""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path


def enter_copy(snapshot: str, scratch: str) -> None:
    """Copy a snapshot to the replica's scratch directory, and change into the copy."""
    copy = Path(scratch, "files")
    relative_cwd = Path.cwd().relative_to(Path(snapshot).resolve())
    # Stale bytecode would mask changes to the source files.
    shutil.copytree(snapshot, copy, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for path in (copy, *copy.rglob("*")):
        if not path.is_symlink():
            path.chmod(path.stat().st_mode | stat.S_IWUSR)
    os.chdir(copy / relative_cwd)
