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
from funker.images.references import familiar_name, repository_of
from funker.images.registry import PullError, pull, remote_digest
from funker.progress_log import report_progress, report_warning


def identity_of(image: BaseImage, *, docker: DockerClient) -> str:
    """Return a hash of the image that a build would use, or "" if it is unknown.

    The registry's digest is preferred, so that engines agree whether or not they have the image.
    """
    name, _, pinned = image.reference.partition("@")
    if pinned:
        return pinned
    try:
        attrs = None if image.platform else inspect_image(docker, name)
    except APIError:  # an invalid name, which the build reports with its line
        return ""
    if attrs is None:
        return remote_digest(docker, name)
    prefix = f"{repository_of(familiar_name(name))}@"
    pulled = [entry for entry in attrs.get("RepoDigests") or [] if entry.startswith(prefix)]
    return min(pulled).removeprefix(prefix) if pulled else str(attrs["Id"])


def pull_newer(images: Iterable[BaseImage], *, docker: DockerClient) -> None:
    """Update those of the images that the engine has pulled before. A failure is a warning."""
    for image in images:
        if image.platform or "@" in image.reference:
            continue
        with contextlib.suppress(APIError):  # an invalid name
            attrs = inspect_image(docker, image.reference)
            prefix = f"{repository_of(familiar_name(image.reference))}@"
            # An image that was built here must not be replaced with a stranger's of the same name.
            if attrs and any(name.startswith(prefix) for name in attrs.get("RepoDigests") or []):
                try:
                    _pull(image, docker)
                except PullError as error:
                    report_warning(f"{error.message}. The build uses the engine's copy")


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
