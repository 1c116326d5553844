"""Writes the ignore file that `funker new` and `funker init` give to a function."""

from __future__ import annotations

from pathlib import Path, PurePosixPath
from typing import NamedTuple

from funker.images.files import dockerignore
from funker.images.files.left_out import Context, LeftOut
from funker.images.files.selection import ALWAYS_IGNORED

#: Without `*.pem`, which also matches certificates that functions need.
_PATTERNS = ("**/.env*", "**/*.env", "**/*.key", "**/venv")
_HEADER = "# Files that aren't copied into the function: secrets and virtual environments.\n"


class WrittenIgnoreFile(NamedTuple):
    path: Path
    #: Existing files and directories that deploys have copied so far, and now leave out.
    newly_excluded: list[str]


def write_default_ignore(directory: Path) -> WrittenIgnoreFile | None:
    """Write the ignore file, or return None if the directory has one. Raises `OSError`."""
    path = dockerignore.ignore_file_of(directory)
    if path.exists() or path.is_symlink():
        return None
    context = Context.DOCKER if (directory / "Dockerfile").exists() else Context.WORKING_TREE
    left_out = LeftOut(directory, context, ())
    before = {*dockerignore.included_paths(directory, ALWAYS_IGNORED, (), left_out)}
    excluded = before - {*dockerignore.included_paths(directory, ALWAYS_IGNORED, _PATTERNS)}
    with path.open("x", encoding="utf-8") as file:
        file.write(_HEADER + "".join(f"{pattern}\n" for pattern in _PATTERNS))
    outermost = (entry for entry in excluded if str(PurePosixPath(entry).parent) not in excluded)
    return WrittenIgnoreFile(path, sorted(outermost))
