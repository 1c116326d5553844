"""Reads the files of Docker's registry (distribution 2 and 3, with the driver `filesystem`).

    blobs/sha256/AB/DIGEST/data                                 a manifest, config or layer
    repositories/NAME/_layers/sha256/DIGEST/link                NAME has this config or layer
    repositories/NAME/_manifests/revisions/sha256/DIGEST/link   NAME has this manifest
    repositories/NAME/_manifests/tags/TAG/current/link          contains the digest of TAG

Digests are given without `sha256:`. A file with the suffix `HIDDEN_SUFFIX` is about to be removed.
The registry doesn't see it, and it can still be restored.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

HIDDEN_SUFFIX = ".removed"
#: Matches the digests in a manifest of any format.
_DIGEST = re.compile(r"sha256:([0-9a-f]{64})")


class Entry(NamedTuple):
    """A `data` or `link` file."""

    #: The path at which the registry expects the file.
    path: Path
    #: The Unix time of the file's last modification.
    modified: float
    is_hidden: bool

    @property
    def digest(self) -> str:
        return self.path.parent.name

    @property
    def hidden_path(self) -> Path:
        return self.path.with_name(self.path.name + HIDDEN_SUFFIX)


class Storage:
    """The registry's root directory. Files may appear at any time. Methods may raise `OSError`."""

    def __init__(self, root: Path) -> None:
        self._blobs = root / "docker/registry/v2/blobs/sha256"
        self._repositories = root / "docker/registry/v2/repositories"

    def repositories(self, parent: str = "") -> Iterator[str]:
        names = _list(self._repositories / parent)
        if any(name.startswith("_") for name in names):  # a repository's name can't start with `_`
            yield parent
        for name in names:
            if not name.startswith("_") and (self._repositories / parent / name).is_dir():
                yield from self.repositories(f"{parent}/{name}" if parent else name)

    def manifests(self, repository: str) -> list[Entry]:
        return _entries(self._repositories / repository / "_manifests/revisions/sha256", "link")

    def layer_links(self, repository: str) -> list[Entry]:
        return _entries(self._repositories / repository / "_layers/sha256", "link")

    def blobs(self) -> Iterator[Entry]:
        for prefix in _list(self._blobs):
            yield from _entries(self._blobs / prefix, "data")

    def tags(self, repository: str) -> dict[str, list[Path]]:
        """Return the directories of the tags, by the digest that they point to."""
        directory = self._repositories / repository / "_manifests/tags"
        tags: dict[str, list[Path]] = {}
        for tag in _list(directory):
            with contextlib.suppress(FileNotFoundError):  # it is being created
                digest = (directory / tag / "current/link").read_text().removeprefix("sha256:")
                tags.setdefault(digest, []).append(directory / tag)
        return tags

    def read(self, digest: str) -> str:
        """Return a manifest or config, even a hidden one. Empty if the registry has lost it."""
        path = self._blobs / digest[:2] / digest / "data"
        for candidate in (path, path.with_name(path.name + HIDDEN_SUFFIX)):
            with contextlib.suppress(FileNotFoundError):
                return candidate.read_text(errors="replace")
        return ""

    def references(self, digest: str) -> set[str]:
        """Return the configs, layers and other manifests that a manifest refers to."""
        return set(_DIGEST.findall(self.read(digest)))

    def has_image(self, repository: str, digest_prefix: str) -> bool:
        directory = self._repositories / repository / "_manifests/revisions/sha256"
        return any(
            (directory / digest / "link").exists()
            and (self._blobs / digest[:2] / digest / "data").exists()
            for digest in _list(directory)
            if digest.startswith(digest_prefix)
        )


def _list(directory: Path) -> list[str]:
    """List a directory. Unlike `glob`, this doesn't take an unreadable directory for empty."""
    try:
        return os.listdir(directory)  # noqa: PTH208 - only names are needed
    except FileNotFoundError:
        return []


def _entries(directory: Path, name: str) -> list[Entry]:
    entries = []
    for digest in _list(directory):
        for suffix in ("", HIDDEN_SUFFIX):
            with contextlib.suppress(FileNotFoundError):
                modified = (directory / digest / f"{name}{suffix}").stat().st_mtime
                entries.append(Entry(directory / digest / name, modified, is_hidden=bool(suffix)))
    return entries
