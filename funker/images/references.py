"""The parts of an image's name. Pure."""

from __future__ import annotations

import re

#: Matches an image's ID, and the names under which Funker builds images. It pushes under others.
_LOCAL_NAME = re.compile(
    r"sha256:[0-9a-f]+|[0-9a-f]{64}|funker/[^@]+|funker-(controller|node|python)(:[^@/]+)?"
)


def familiar_name(reference: str) -> str:
    """Return Docker's familiar form of an image name, without `docker.io/library/`."""
    name = reference.removeprefix("index.docker.io/").removeprefix("docker.io/")
    return name.removeprefix("library/")


def repository_of(reference: str) -> str:
    """Return the name without its tag. A colon before a slash belongs to a port."""
    head, colon, tag = reference.rpartition(":")
    return head if colon and "/" not in tag else reference


def is_local_name(reference: str) -> bool:
    """Whether the name only has a meaning on an engine. On Docker Hub, it would be a stranger's."""
    return _LOCAL_NAME.fullmatch(reference) is not None


def names_registry(reference: str) -> bool:
    """Whether a name begins with a registry's host, by Docker's rule."""
    host, slash, _ = reference.partition("/")
    return bool(slash) and ("." in host or ":" in host or host == "localhost")
