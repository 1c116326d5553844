"""Decides which files a build that Funker writes leaves out, although .dockerignore allows them.

These are what git ignores, virtual environments, and `.env` files that git doesn't track. An
exception in .dockerignore, or a setting, brings back an ignored directory with all that git ignores
in it. A virtual environment or `.env` file comes back only by an exception for itself.
"""

from __future__ import annotations

import enum
import functools
import os
from collections.abc import Collection, Sequence
from pathlib import Path

from funker.images.files.git_ignored import GitRules
from funker.images.files.secret_files import REGISTRY_CONFIGS, is_dotenv

#: The paths that identify a virtual environment, of Python and of conda.
_ENVIRONMENT_MARKERS = ("pyvenv.cfg", "conda-meta/history")


class Context(enum.Enum):
    """The kind of directory that a build reads."""

    #: For a user's Dockerfile, where only .dockerignore applies.
    DOCKER = enum.auto()
    WORKING_TREE = enum.auto()
    #: A copy of a commit, or a stored snapshot. All of its files count as tracked.
    COMMITTED = enum.auto()


class _State(enum.Enum):
    KEPT = enum.auto()
    #: Kept with all that git ignores in it.
    NAMED = enum.auto()
    #: Left out, except for a path in it that is named.
    ENTERED = enum.auto()
    LEFT_OUT = enum.auto()


class LeftOut:
    """The paths below `root` that a build leaves out. Its methods raise `TextError` or `OSError`.

    `patterns` are those of .dockerignore, and `named` the directories that settings name.
    """

    def __init__(
        self, root: Path, context: Context, patterns: Sequence[str], named: Collection[str] = ()
    ) -> None:
        from docker.utils.build import Pattern  # slow to import

        self._root = Path(os.path.realpath(root))
        self._context = context
        self._named = named
        parsed = [pattern for text in patterns if (pattern := Pattern(text)).dirs]
        self._exceptions = [pattern for pattern in parsed if pattern.exclusion]
        self._exclusions = [pattern for pattern in parsed if not pattern.exclusion]
        self._state = functools.cache(self._state_of)
        self._rules = functools.cache(self._rules_in)
        #: The reason for each outermost path that was found to be left out.
        self.reasons: dict[str, str] = {}

    def __contains__(self, path: object) -> bool:
        return self._context is not Context.DOCKER and self._state(str(path)) is _State.LEFT_OUT

    def _state_of(self, path: str) -> _State:
        if not path:
            return _State.NAMED if self._context is Context.COMMITTED else _State.KEPT
        directory = path.rpartition("/")[0]
        around = self._state(directory)
        if around is _State.LEFT_OUT:
            return around
        reason = self._reason(path, around)
        if self._is_excepted(path, is_left_out=bool(reason)) or self._is_named(path, around):
            return _State.NAMED
        if not reason:
            return around
        parts = path.split("/")
        wanted = [each.dirs for each in self._exceptions] + [n.split("/") for n in self._named]
        if any(other[: len(parts)] == parts for other in wanted):
            return _State.ENTERED
        self.reasons[path] = reason
        return _State.LEFT_OUT

    def _reason(self, path: str, around: _State) -> str:
        """Return why a path is left out unless it is named, or ""."""
        location = self._root / path
        if _is_environment(location):
            return "it is a virtual environment"
        if self._context is Context.COMMITTED:
            return ""
        rules = self._rules(path.rpartition("/")[0])
        if _is_untracked_dotenv(location, rules):
            return "git doesn't track it"
        if around is _State.ENTERED:
            return "git ignores it"
        # The installation of packages needs these files. The reader drops them if there is none.
        is_exempt = around is _State.NAMED or location.name in REGISTRY_CONFIGS
        return "git ignores it" if not is_exempt and rules.ignores(location) else ""

    def _is_excepted(self, path: str, *, is_left_out: bool) -> bool:
        """Whether an exception is meant for this rule, and doesn't only undo another pattern.

        After `*`, the line `!src` must not bring back the ignored files in `src`.
        """
        parts = path.split("/")
        matching = [pattern for pattern in self._exceptions if pattern.match(path)]
        if is_left_out and any(pattern.dirs == parts for pattern in matching):
            return True
        ancestors = ("/".join(parts[:length]) for length in range(1, len(parts) + 1))
        return bool(matching) and not any(
            pattern.match(ancestor) for ancestor in ancestors for pattern in self._exclusions
        )

    def _is_named(self, path: str, around: _State) -> bool:
        """Whether a setting names a directory that a build has written, and git ignores."""
        if path not in self._named or self._context is Context.COMMITTED:
            return False
        location = self._root / path
        # `dist/*` ignores only the contents.
        return bool(self._reason(path, around)) or self._rules(path).ignores(
            location / "index.html"
        )

    def _rules_in(self, directory: str) -> GitRules:
        if not directory:
            return GitRules.of(self._root)
        return self._rules(directory.rpartition("/")[0]).inside(self._root / directory)


def is_private(location: Path) -> bool:
    """Whether a file anywhere is ignored by git, or an untracked `.env`. Raises `TextError`."""
    location = Path(os.path.realpath(location.parent), location.name)
    rules = GitRules.of(location.parent)
    is_ignored = rules.is_in_ignored or rules.ignores(location)
    return is_ignored or _is_environment(location) or _is_untracked_dotenv(location, rules)


def _is_environment(location: Path) -> bool:
    return any(os.path.lexists(f"{location}/{marker}") for marker in _ENVIRONMENT_MARKERS)


def _is_untracked_dotenv(location: Path, rules: GitRules) -> bool:
    return is_dotenv(location.name) and str(location) not in rules.tracked and not location.is_dir()
