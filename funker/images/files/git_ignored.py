"""Finds the files of a directory that git ignores."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

from funker.images.files.selection import text_of

_GIT_TIMEOUT_S = 30.0


def git_ignored(root: Path, paths: Collection[str]) -> set[str]:
    """Return the ignored ones among the `paths` below `root`. Raises `SourceError`.

    Where git doesn't track the directory, or isn't installed, the directory's .gitignore applies.
    """
    options = ("--others", "--ignored", "--exclude-standard", "--directory")
    ignored = _list(root, *options) if _list(root, "--cached") else None
    if ignored is None:
        ignored = _matching(root, paths)
    return {path for path in paths if is_below(path, ignored)}


def _matching(root: Path, paths: Collection[str]) -> set[str]:
    file = root / ".gitignore"
    matches = matcher(text_of(file) if file.is_file() else "")
    return {path for path in paths if matches(f"{path}/" if (root / path).is_dir() else path)}


def matcher(gitignore: str) -> Callable[[str], bool | None]:
    """Return a function that says whether a .gitignore excludes a path, or None if no line matches.

    The path of a directory ends with a slash.
    """
    from pathspec import GitIgnoreSpec  # slow to import

    spec = GitIgnoreSpec([])
    for line in gitignore.split("\n"):
        with contextlib.suppress(ValueError, re.error):  # git skips an invalid pattern, too
            spec += GitIgnoreSpec.from_lines([line])
    return lambda path: spec.check_file(path).include


def is_below(path: str, others: Collection[str]) -> bool:
    """Whether the path or one of its parents is among `others`."""
    return bool(path) and (path in others or is_below(path.rpartition("/")[0], others))


def run_git(directory: Path, *arguments: str) -> subprocess.CompletedProcess[bytes] | None:
    """Run git in a directory. Return None if git is missing, or fails with more than a "no"."""
    command = ["git", "-C", str(directory), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, timeout=_GIT_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return None
    return result if result.returncode in (0, 1) else None


def _list(root: Path, *options: str) -> set[str] | None:
    result = run_git(root, "ls-files", "-z", *options)
    if result is None or result.returncode:
        return None
    return {path.rstrip("/") for path in os.fsdecode(result.stdout).split("\0") if path}
