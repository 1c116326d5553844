"""Gives a local replica a private, writable copy of its files, as a container would have."""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path


def enter_copy(snapshot: str, scratch: str) -> None:
    """Copy a snapshot to the replica's scratch directory, and change into the copy."""
    os.chdir(copy_files(Path(snapshot), Path.cwd(), Path(scratch)))


def copy_files(snapshot: Path, directory: Path, scratch: Path) -> Path:
    """Copy a snapshot into `scratch`, and return the copy of `directory`, which is inside it."""
    copy = scratch / "files"
    # Stale bytecode would mask changes to the source files.
    shutil.copytree(snapshot, copy, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for path in (copy, *copy.rglob("*")):
        if not path.is_symlink():
            path.chmod(path.stat().st_mode | stat.S_IWUSR)
    return copy / directory.resolve().relative_to(snapshot.resolve())
