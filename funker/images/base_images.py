"""Identifies and pulls the images that a build starts from.

Funker pulls them itself, because `docker build --pull` would also look for the runtime image, which
only exists on the engine, on Docker Hub.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from docker import DockerClient
from docker.errors import APIError

from funker.images.builder import inspect_image
from funker.images.dockerfiles.stages import BaseImage
from funker.images.origin import digest_reference, is_local
from funker.images.references import is_local_name
from funker.images.registry import PullError, pull, remote_digest
from funker.progress_log import report_progress


def identity_of(image: BaseImage, *, docker: DockerClient) -> str:
    """Return a hash of the image that a build would use, or "" if it is unknown.

    The registry's digest is preferred, so that engines agree whether or not they have the image.
    """
    name, _, pinned = image.reference.partition("@")
    if pinned:
        return pinned
    try:
        attrs = inspect_image(docker, name)
    except APIError:  # an invalid name, which the build reports with its line
        return ""
    if attrs is None or (image.platform and not is_local(name, attrs, docker=docker)):
        return "" if is_local_name(name) else remote_digest(docker, name)
    return digest_reference(name, attrs).partition("@")[2] or str(attrs["Id"])


def pull_newer(images: Iterable[BaseImage], *, docker: DockerClient) -> None:
    """Update those of the engine's images that are from a registry. Raises `PullError`."""
    for image in images:
        if image.platform or "@" in image.reference:
            continue
        with contextlib.suppress(APIError):  # an invalid name
            attrs = inspect_image(docker, image.reference)
            if attrs and not is_local(image.reference, attrs, docker=docker):
                _require_in_registry(image, digest_reference(image.reference, attrs), docker)
                _pull(image, docker)


def _require_in_registry(image: BaseImage, by_digest: str, docker: DockerClient) -> None:
    """Raise `PullError` unless the registry has the engine's copy.

    Otherwise a stranger's image of the same name could replace one that was built here.
    """
    if not remote_digest(docker, by_digest):
        raise PullError(
            f"can't pull {image.reference}: its registry doesn't respond, or lacks the engine's "
            f"copy, which only `docker pull {image.reference}` replaces",
            hint="To build on the engine's copy, leave out `--pull`.",
        )


def pull_missing(images: Iterable[BaseImage], *, docker: DockerClient) -> None:
    """Pull the images that the engine lacks. The build reports those that can't be pulled.

    BuildKit may keep an image only in its cache, and would then take a newer one without `--pull`.
    """
    for image in images:
        with contextlib.suppress(PullError, APIError):
            if not image.platform and inspect_image(docker, image.reference) is None:
                _pull(image, docker)


def _pull(image: BaseImage, docker: DockerClient) -> None:
    report_progress(f"pulling {image.reference}")
    pull(image.reference, docker=docker)
