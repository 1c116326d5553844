"""The backup format: its manifest, its summary, and the rules for members. Pure.

Every later release must read what this module describes. New fields need no new `FORMAT`, because
readers ignore them. Any other change does.
"""

from __future__ import annotations

import json
import re
import tarfile
from datetime import datetime
from typing import NamedTuple

from pydantic import BaseModel, ValidationError

from funker import __version__
from funker.backup.errors import BadArchive, IncompatibleArchive

#: The version of the format.
FORMAT = 1
#: The name of the first member.
MANIFEST = "manifest.json"
#: The name of the last member. An archive without it is incomplete.
SUMMARY = "summary.json"

#: Matches the members that may be symbolic links: the files of local functions.
_may_be_link = re.compile(r"state/code/[^/]+/").match


class Manifest(BaseModel, frozen=True):
    """Identifies an archive."""

    format: int = FORMAT
    #: The release that wrote the archive.
    funker: str = __version__
    #: `swarm` or `local`.
    backend: str
    created: datetime


class SavedVolume(BaseModel, frozen=True):
    #: Its name, or a bind mount's path.
    name: str
    #: The name of its stream's parts, without their numbers.
    member: str
    #: The size of that stream, in bytes.
    size: int
    #: The host name of its node, on a swarm.
    node: str = ""


class Summary(BaseModel, frozen=True):
    """Describes an archive's content, for users."""

    #: The numbers of functions, versions, keys, secrets, jobs, images and volumes.
    contents: dict[str, int]
    #: What a restore doesn't bring back, such as `the host path /srv of web`.
    omitted: list[str] = []
    volumes: list[SavedVolume] = []
    #: Why each volume that belongs to the backup is missing, by name. With any, it is incomplete.
    failed: dict[str, str] = {}
    #: When a saved volume or job store last lost its data to an empty one or to another copy, in
    #: Unix time, by name.
    given_up_at: dict[str, float] = {}


class ArchiveInfo(NamedTuple):
    manifest: Manifest
    summary: Summary
    #: The size of the encrypted archive, in bytes.
    size: int
    #: The SHA-256 of the encrypted archive, in hexadecimal.
    sha256: str


def parse_manifest(text: bytes) -> Manifest:
    """Raises `BadArchive`, or `IncompatibleArchive` for an archive of a later release."""
    try:
        fields = json.loads(text)
        release = str(fields["funker"])
        # A later release may also have changed the job store's schema, or what it stores.
        is_later = fields["format"] > FORMAT or _numbers(release) > _numbers(__version__)
    except ValueError, KeyError, TypeError:
        raise BadArchive(f"its {MANIFEST} is invalid") from None
    if is_later:
        raise IncompatibleArchive(
            f"the archive is from a later release: funker {release} wrote it in format "
            f"{fields['format']}, and this is funker {__version__}",
            hint="Use that release, or a later one.",
        )
    return parse(Manifest, MANIFEST, text)


def parse[Model: BaseModel](model: type[Model], name: str, text: bytes) -> Model:
    """Parse the JSON member `name`. Raises `BadArchive`, which never quotes the content."""
    try:
        return model.model_validate_json(text)
    except ValidationError:
        raise BadArchive(f"its {name} is invalid") from None


def _numbers(release: str) -> list[int]:
    """Return major, minor and patch version. Raises `ValueError`."""
    if not (match := re.match(r"(\d+)\.(\d+)\.(\d+)", release)):
        raise ValueError(release)
    return [int(number) for number in match.groups()]


class MemberRules:
    """Rejects the members that could be extracted outside their destination."""

    def __init__(self) -> None:
        self._links: set[str] = set()

    def check(self, member: tarfile.TarInfo) -> None:
        """Check the archive's next member. Raises `BadArchive`."""
        name = member.name
        parts = name.split("/")
        if {"", ".", ".."} & {*parts} or "\0" in name:
            raise BadArchive(f"the member {name!r} isn't a plain relative path")
        if any("/".join(parts[: count + 1]) in self._links for count in range(len(parts))):
            raise BadArchive(f"the member {name!r} would be written through a symbolic link")
        if member.issym() and _may_be_link(name):
            self._links.add(name)
        elif member.type not in (tarfile.REGTYPE, tarfile.DIRTYPE) or member.issparse():
            raise BadArchive(f"the member {name!r} is neither a file nor a directory")
