"""Selects and describes the files of a source.

Only names, contents, link targets and the executable bit matter. Times, owners and other
permissions don't, so that every clone of a repository is the same source, and a private umask can't
make a file unreadable for the function's user.
"""

from __future__ import annotations

import hashlib
import io
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Literal, TypeVar

from funker.images.errors import SourceError
from funker.images.files import dockerignore
from funker.spec.parse.text_files import TextError, read_bytes, read_text

T = TypeVar("T")

#: Files that tools write beside the source, ignored in every directory unless `.dockerignore`
#: includes them with `!`. Local runs would change the function's version, and some interpreters
#: would trust a stale `__pycache__`.
ALWAYS_IGNORED = (
    "**/__pycache__",
    "**/.git",
    "**/.venv",
    "**/.mypy_cache",
    "**/.pytest_cache",
    "**/.ruff_cache",
    "**/.DS_Store",
    # How a function runs is not part of its source: changing the replicas builds nothing.
    "funker.yaml",
    "funker.yml",
)

#: Absolute links to these directories mean the same in an image.
_SYSTEM = ("bin", "dev", "etc", "lib", "lib64", "opt", "proc", "run", "sbin", "sys", "usr", "var")


@dataclass(frozen=True)
class SourceFile:
    """One entry of a source. `digest` is the SHA-256 of a file's content, or the target of a link.

    A generated file has `content`, and the `location` of the file that caused it.
    """

    path: str  # relative to the source, with slashes
    kind: Literal["file", "directory", "link"]
    executable: bool
    digest: str
    location: Path
    content: bytes | None = None

    def open(self) -> IO[bytes]:
        """A model may have gigabytes, so read in pieces."""
        return self.location.open("rb") if self.content is None else io.BytesIO(self.content)

    def read(self) -> bytes:
        """Return the content of a file to parse. Raises `SourceError` if too large."""
        return _readable(read_bytes, self.location) if self.content is None else self.content

    def text(self) -> str:
        """Raises `SourceError`."""
        return text_of(self.location) if self.content is None else self.content.decode()


def select_files(root: Path, *, ignored: Iterable[str] = ()) -> tuple[SourceFile, ...]:
    """Return the files that `.dockerignore` doesn't exclude, sorted, without sockets and devices.

    A link out of the directory is replaced with its target.
    """
    own = _ignore_patterns(root / ".dockerignore")
    selected = sorted(dockerignore.kept(root, [*ALWAYS_IGNORED, *ignored], own))
    described = (describe(root / path, path) for path in selected)
    files = [each for file in described if file is not None for each in _followed(file, root)]
    return tuple(sorted(files, key=lambda file: file.path))


def describe(location: Path, path: str) -> SourceFile | None:
    """Describe what is at `location`, or return None for a socket or device."""
    mode = location.lstat().st_mode
    if stat.S_ISDIR(mode):
        return SourceFile(path, "directory", True, "", location)
    if stat.S_ISLNK(mode):
        return SourceFile(path, "link", True, os.readlink(location), location)  # noqa: PTH115
    if not stat.S_ISREG(mode):
        return None
    with location.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    return SourceFile(path, "file", bool(mode & stat.S_IXUSR), digest, location)


def generated(path: str, text: str, origin: SourceFile) -> SourceFile:
    """Return a file with this text, which `origin` caused."""
    content = text.encode()
    digest = hashlib.sha256(content).hexdigest()
    return SourceFile(path, "file", False, digest, origin.location, content)


def text_of(path: Path) -> str:
    """Raises `SourceError`."""
    return _readable(read_text, path)


def _readable(read: Callable[[Path], T], path: Path) -> T:
    try:
        return read(path)
    except TextError as error:
        raise SourceError(error.message, hint=error.hint) from error


def _followed(file: SourceFile, root: Path) -> Iterator[SourceFile]:
    if file.kind == "link":
        # `resolve` would raise an error for a link to itself.
        target, own = (Path(os.path.realpath(path)) for path in (file.location, root))
        is_system = file.digest.startswith("/") and target.parts[1:2] and target.parts[1] in _SYSTEM
        is_outside = not target.is_relative_to(own) and not own.is_relative_to(target)
        if is_outside and not is_system and target.exists():
            if (found := describe(target, file.path)) is not None:
                yield found
            if target.is_dir():
                for each in select_files(target):
                    yield replace(each, path=f"{file.path}/{each.path}")
            return
    yield file


def _ignore_patterns(file: Path) -> list[str]:
    lines = text_of(file).splitlines() if file.is_file() else []
    return [line.strip() for line in lines if line.strip() and not line.startswith("#")]
