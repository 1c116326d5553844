"""A command that installs packages or builds a program before a function can run.

An image's Dockerfile contains the command, and the local backend runs the same command on this
machine: both install the same packages.
"""

from __future__ import annotations

import json
import tomllib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from funker.images.errors import SourceError
from funker.images.files.selection import SourceFile


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """A command of a language's own tools."""

    command: str
    #: For messages: what a person types to reproduce a failure, and what the failure means.
    by_hand: str
    failure: str
    #: Where to run the command, in the source's tree.
    directory: str = ""
    #: None: all files, so every change runs the command again.
    reads: frozenset[str] | None = None
    #: The name of the created directories, like `node_modules`.
    makes: str = ""
    #: The programs to start, each with its Debian packages.
    programs: Mapping[str, str] = field(default_factory=dict)
    #: Environment variables in the files, like `${NPM_TOKEN}`.
    variables: tuple[str, ...] = ()
    #: Changed versions of files, for this command only.
    instead: tuple[SourceFile, ...] = ()

    def files(self, source: Iterable[SourceFile]) -> list[SourceFile]:
        instead = {file.path: file for file in self.instead}
        return [
            instead.get(file.path, file)
            for file in source
            if self.reads is None or file.path in self.reads
        ]


class Packages(NamedTuple):
    """How to install a function's packages, and warnings about files without an effect."""

    step: Step | None = None
    warnings: tuple[str, ...] = ()


class Tree:
    """The files of a function and its surroundings, by path."""

    def __init__(self, files: Mapping[str, SourceFile], inside: str = "") -> None:
        self.files = files
        #: The function's directory in the tree.
        self.inside = inside

    def __contains__(self, path: str) -> bool:
        return path in self.files

    def text(self, path: str) -> str:
        """Return the text of a file, or "" if the file doesn't exist. Raises `SourceError`."""
        return self.files[path].text() if path in self.files else ""

    def json(self, path: str) -> dict[str, Any]:
        """Return the fields of a JSON manifest, which must exist. Raises `SourceError`."""
        found = self._parsed(path, json.loads)
        return found if isinstance(found, dict) else {}

    def toml(self, path: str) -> dict[str, Any]:
        """Return the tables of a TOML manifest, or {} without a file. Raises `SourceError`."""
        found: dict[str, Any] = self._parsed(path, tomllib.loads)
        return found

    def _parsed(self, path: str, parse: Callable[[str], Any]) -> Any:
        text = self.text(path)
        try:
            return parse(text)
        except ValueError as exc:
            raise SourceError(f"{self.files[path].location}: {exc}") from exc

    def own(self, name: str) -> str:
        return join(self.inside, name)

    def upwards(self) -> list[str]:
        """Return the function's directory and all directories above, up to the top of the tree."""
        parts = self.inside.split("/") if self.inside else []
        return ["/".join(parts[:count]) for count in range(len(parts), -1, -1)]


def lies_in(path: str, places: Iterable[str]) -> bool:
    """Return whether a path is one of `places`, or inside of one."""
    return any(not place or f"{path}/".startswith(f"{place}/") for place in places)


def join(directory: str, name: str) -> str:
    """Join a directory in the tree and a name. The top directory is ""."""
    return f"{directory}/{name}" if directory else name
