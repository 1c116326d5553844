"""Finds out which files git ignores and tracks.

Where git can't answer, as outside of a repository, the .gitignore files apply.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from funker.spec.parse.text_files import read_text

_GIT_TIMEOUT_S = 30.0

#: Says whether a .gitignore excludes a path, or None if no line matches. A directory's path ends
#: with a slash.
Matcher = Callable[[str], bool | None]


class GitRules(NamedTuple):
    """What git does with the entries of one directory. All paths are absolute."""

    tracked: frozenset[str]
    #: The outermost ignored paths. None if `gitignores` decide instead.
    ignored: frozenset[str] | None
    #: Each .gitignore that applies, with its directory, innermost first.
    gitignores: tuple[tuple[Path, Matcher], ...] = ()
    #: Whether the directory of `of` is itself ignored. The rules that ignore it are then dropped.
    is_in_ignored: bool = False

    @classmethod
    def of(cls, directory: Path) -> GitRules:
        """Return the rules in a directory without symlinks in its path. Raises `TextError`."""
        tracked = _list(directory, "--cached") or frozenset()
        ignored = _list(directory, "--others", "--ignored", "--exclude-standard", "--directory")
        if ignored is not None and str(directory) not in ignored:
            return cls(tracked, ignored)
        gitignores: list[tuple[Path, Matcher]] = []
        for ancestor in (directory, *directory.parents):
            gitignores += _gitignore_in(ancestor)
            if _is_repository(ancestor):
                break
        kept = tuple(
            (top, matches)
            for top, matches in gitignores
            if top == directory or not matches(f"{directory.relative_to(top)}/")
        )
        return cls(tracked, None, kept, ignored is not None or len(kept) < len(gitignores))

    def inside(self, directory: Path) -> GitRules:
        """Return the rules in a subdirectory, which may be a submodule. Raises `TextError`."""
        if _is_repository(directory):
            return GitRules.of(directory)
        if self.ignored is not None:
            return self
        return self._replace(gitignores=(*_gitignore_in(directory), *self.gitignores))

    def ignores(self, entry: Path) -> bool:
        if self.ignored is not None:
            return str(entry) in self.ignored
        slash = "/" if entry.is_dir() and not entry.is_symlink() else ""
        verdicts = (matches(f"{entry.relative_to(top)}{slash}") for top, matches in self.gitignores)
        is_matched = next((verdict for verdict in verdicts if verdict is not None), False)
        return is_matched and str(entry) not in self.tracked


def matcher(gitignore: str) -> Matcher:
    from pathspec import GitIgnoreSpec  # slow to import

    spec = GitIgnoreSpec([])
    for line in gitignore.split("\n"):
        with contextlib.suppress(ValueError, re.error):  # git skips an invalid pattern, too
            spec += GitIgnoreSpec.from_lines([line])
    return lambda path: spec.check_file(path).include


def run_git(directory: Path, *arguments: str) -> subprocess.CompletedProcess[bytes] | None:
    """Run git in a directory. Return None if git is missing, or fails with more than a "no"."""
    command = ["git", "-C", str(directory), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, timeout=_GIT_TIMEOUT_S, check=False)
    except OSError, subprocess.TimeoutExpired:
        return None
    return result if result.returncode in (0, 1) else None


def _list(directory: Path, *options: str) -> frozenset[str] | None:
    result = run_git(directory, "ls-files", "-z", *options)
    if result is None or result.returncode:
        return None
    paths = filter(None, os.fsdecode(result.stdout).split("\0"))
    return frozenset(os.path.normpath(f"{directory}/{path}") for path in paths)


def _is_repository(directory: Path) -> bool:
    return os.path.lexists(directory / ".git")


def _gitignore_in(directory: Path) -> list[tuple[Path, Matcher]]:
    file = directory / ".gitignore"
    return [(directory, matcher(read_text(file)))] if os.path.isfile(file) else []  # noqa: PTH113
