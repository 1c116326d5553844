"""The parts of an image's name. Pure."""

from __future__ import annotations


def familiar_name(reference: str) -> str:
    """Return Docker's familiar form of an image name, without `docker.io/library/`."""
    name = reference.removeprefix("index.docker.io/").removeprefix("docker.io/")
    return name.removeprefix("library/")


def repository_of(reference: str) -> str:
    """Return the name without its tag. A colon before a slash belongs to a port."""
    head, colon, tag = reference.rpartition(":")
    return head if colon and "/" not in tag else reference
