"""Gives a local replica files of its own to write to, as a container has."""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path


def enter_copy(snapshot: str, scratch: str) -> None:
    """Copy a snapshot into the replica's scratch directory, and go on in the copy."""
    copy = Path(scratch, "files")
    inside = Path.cwd().relative_to(Path(snapshot).resolve())
    # Compiled modules would hide changes of their sources.
    shutil.copytree(snapshot, copy, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for path in (copy, *copy.rglob("*")):
        if not path.is_symlink():
            path.chmod(path.stat().st_mode | stat.S_IWUSR)
    os.chdir(copy / inside)
