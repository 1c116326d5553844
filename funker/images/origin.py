"""Decides whether an image of the engine is also in a registry.

A query tells the registry the image's name, and a name without a host goes to Docker Hub. So the
engine's answer counts wherever it has one:

    classic store              lists a digest only for a repository that it pulled from or pushed to
    containerd's, API 1.53 on  names those repositories in `Identity`, without their ports
    containerd's, before       lists the image's ID as a digest of each of its names: no answer
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any

from docker import DockerClient

from funker.images.references import familiar_name, is_local_name, names_registry, repository_of
from funker.images.registry import remote_digest

#: The first version of the engine's API that reports `Identity`. It omits an empty one.
_IDENTITY_API_VERSION = (1, 53)


class Origin(Enum):
    #: Built, imported or tagged on this engine, and not pushed under this name.
    LOCAL = auto()
    #: Pulled or pushed under this name.
    REGISTRY = auto()
    #: Only the registry can tell.
    UNKNOWN = auto()


def origin_of(reference: str, image: Mapping[str, Any], *, api_version: str) -> Origin:
    """Return where the image with this name and inspect result is from. Pure."""
    by_digest = digest_reference(reference, image)
    if not by_digest:
        return Origin.LOCAL
    repository, _, digest = by_digest.partition("@")
    if digest != image["Id"]:  # the classic store
        return Origin.REGISTRY
    if "Identity" in image or tuple(map(int, api_version.split("."))) >= _IDENTITY_API_VERSION:
        return _origin_by_identity(repository, image)
    # An image of Funker's that was tagged for a particular registry may have been pushed there.
    is_ours = any(map(is_local_name, [reference, *(image.get("RepoTags") or [])]))
    return Origin.LOCAL if is_ours and not names_registry(repository) else Origin.UNKNOWN


def _origin_by_identity(repository: str, image: Mapping[str, Any]) -> Origin:
    if repository.startswith("["):  # the engine omits registries with an IPv6 address
        return Origin.UNKNOWN
    transfers = (image.get("Identity") or {}).get("Pull") or []
    reported = {familiar_name(entry["Repository"]) for entry in transfers}
    if reported.isdisjoint({repository, _without_port(repository)}):
        return Origin.LOCAL
    # The entry may belong to another of the image's names, which differs only in the port.
    others = {name.partition("@")[0] for name in image["RepoDigests"]} - {repository}
    is_ambiguous = _without_port(repository) in map(_without_port, others)
    return Origin.UNKNOWN if is_ambiguous else Origin.REGISTRY


def _without_port(repository: str) -> str:
    return re.sub(r":\d+/", "/", repository)


def digest_reference(reference: str, image: Mapping[str, Any]) -> str:
    """Return the `name@digest` that an inspect result lists for this name, or "". Pure."""
    prefix = f"{repository_of(familiar_name(reference))}@"
    names: list[str] = image.get("RepoDigests") or []
    return min((name for name in names if name.startswith(prefix)), default="")


def is_local(reference: str, image: Mapping[str, Any], *, docker: DockerClient) -> bool:
    """Whether no registry may be asked about the image."""
    return origin_of(reference, image, api_version=docker.api.api_version) is Origin.LOCAL


def pullable_reference(reference: str, image: Mapping[str, Any], *, docker: DockerClient) -> str:
    """Return the image's `name@digest` if nodes can pull it, or else ""."""
    by_digest = digest_reference(reference, image)
    match origin_of(reference, image, api_version=docker.api.api_version):
        case Origin.REGISTRY:
            return by_digest
        case Origin.UNKNOWN if remote_digest(docker, by_digest):
            return by_digest
        case _:
            return ""
