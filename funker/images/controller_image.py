"""Provides the controller's image, by pulling the one published for this release or building it.

Like function images, a built image is tagged with a hash of its contents, so each version is built
only once.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from docker import DockerClient

import funker
from funker import packaged
from funker.images import runtime
from funker.images.builder import (
    Image,
    base_image,
    engine_errors,
    ensure_planned,
    find_planned,
    inspect_image,
    platform_of,
)
from funker.images.buildx import Buildx
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.images.plan import LABEL_BASE, LABEL_PLATFORM, TAG_DIGITS, Plan, digest, file_digests
from funker.images.registry import PullError, pull
from funker.packaged import source_commit
from funker.progress_log import report_progress

NAME = "funker-controller"
#: Image label that stores the content hash.
LABEL = "funker.controller"
#: If a pull makes no progress for this long, the image is built instead.
PULL_IDLE_TIMEOUT_S = 10.0

#: Files at the root of the build context.
_ROOT_FILES = (
    "constraints.txt",
    "compose.yaml",
    "compose.publish.yaml",
    "compose.http.yaml",
    "compose.https.yaml",
    "compose.https-nodes.yaml",
    "compose.postgresql.yaml",
    "compose.registry.yaml",
)


def pull_or_build(
    *, docker: DockerClient, base: str | None = None, buildx: Buildx | None = None
) -> Image:
    """Return the published image, or build one in a clone, with `base`, or if the pull fails.

    Raises `BaseImageError` or `BuildError`.
    """
    published = packaged.controller_image()
    if not published or base:
        return build(docker=docker, base=base, buildx=buildx)
    with engine_errors(f"can't pull {published}"):
        if image := find(docker=docker):
            return image
        attrs = _try_pull(docker, published)
    if attrs is None:
        return build(docker=docker, buildx=buildx)
    return Image(str(attrs["Id"]), published, NAME, platform_of(attrs))


def find(*, docker: DockerClient, base: str | None = None) -> Image | None:
    """Return the image of `pull_or_build` if the engine already has it."""
    # Keep using an image that was built earlier. Switching to the published one when the registry
    # is reachable again would restart the controller for no reason.
    if base_attrs := inspect_image(docker, base or DEFAULT_BASE):
        planned = _plan_on(base_attrs, context())
        if built := find_planned(docker, planned):
            return Image(built, planned.tag, NAME, platform_of(base_attrs))
    published = "" if base else packaged.controller_image()
    if published and (attrs := inspect_image(docker, published)):
        return Image(str(attrs["Id"]), published, NAME, platform_of(attrs))
    return None


def build(*, docker: DockerClient, base: str | None = None, buildx: Buildx | None = None) -> Image:
    """Build the image unless the engine already has it. Raises `BaseImageError` or `BuildError`."""
    files = context()
    with engine_errors(f"can't build {NAME}"):
        base_attrs = base_image(docker, base or DEFAULT_BASE)
        planned = _plan_on(base_attrs, files)
        if not (image := find_planned(docker, planned)):
            # The commit isn't part of the tag, or every commit would restart the controller.
            buildargs = {"COMMIT": source_commit.find()}
            image = ensure_planned(docker, planned, buildx=buildx, extra=files, buildargs=buildargs)
    return Image(image, planned.tag, NAME, platform_of(base_attrs))


def plan(dockerfile: str, files: Mapping[str, bytes], *, base_id: str, platform: str) -> Plan:
    """Plan the image, with a hash of its files, base and platform as its tag."""
    version = digest([dockerfile, base_id, platform, file_digests(files)])
    return Plan(
        tag=f"{NAME}:{version[:TAG_DIGITS]}",
        dockerfile=dockerfile,
        labels={LABEL: version, LABEL_BASE: base_id, LABEL_PLATFORM: platform},
    )


def _plan_on(base: Mapping[str, Any], files: Mapping[str, bytes]) -> Plan:
    dockerfile = packaged.text("Dockerfile").replace("FROM ${BASE}", f"FROM {base['Id']}")
    return plan(dockerfile, files, base_id=str(base["Id"]), platform=platform_of(base))


def _try_pull(docker: DockerClient, reference: str) -> Mapping[str, Any] | None:
    report_progress(f"pulling {reference}")
    try:
        pull(reference, docker=docker, idle_timeout_s=PULL_IDLE_TIMEOUT_S)
    except PullError as error:
        report_progress(error.message)
        return None
    return inspect_image(docker, reference)


def context() -> dict[str, bytes]:
    """Return the build context: the files that the Dockerfile copies, laid out as in a clone."""
    paths = runtime.code_files(Path(funker.__file__).parent, "funker")
    paths |= runtime.code_files(runtime.directory(), "runtime/python/funker_runtime")
    files = {path: file.read_bytes() for path, file in paths.items()}
    return files | {name: packaged.text(name).encode() for name in _ROOT_FILES}
