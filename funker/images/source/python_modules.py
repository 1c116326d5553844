"""Finds and parses the Python modules of a source, without running them."""

from __future__ import annotations

import ast
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker.images.source.reader import Source


def parse_file(source: Source, path: str | None) -> ast.Module:
    """Parse one of the source's files. A missing or invalid file gives an empty module."""
    file = next((candidate for candidate in source.files if candidate.path == path), None)
    try:
        return ast.parse(file.location.read_bytes() if file else "")
    except SyntaxError, ValueError:  # may be newer syntax; the build reports real errors
        return ast.parse("")


def imported_file(source: Source, importer: str, module_name: str, level: int) -> str | None:
    """Return the path of a module that the file `importer` imports, if it is in the source."""
    root = PurePosixPath(source.function_dir)
    roots = PurePosixPath(importer).parents[level - 1 : level] if level else (root, root / "src")
    paths = {file.path for file in source.files}
    stems = (directory.joinpath(*module_name.split(".")) for directory in roots)
    candidates = (path for stem in stems for path in (f"{stem}.py", f"{stem}/__init__.py"))
    return next((path for path in candidates if path in paths), None)
