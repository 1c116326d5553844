"""The controller's image: pulled as it was published with this release, or built.

A built image is named after the hash of its contents, like the images of functions, so the engine
builds each version once.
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
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.images.plan import LABEL_BASE, LABEL_PLATFORM, TAG_DIGITS, Plan, digest, file_digests
from funker.images.registry import PullError, pull
from funker.progress_log import announce

NAME = "funker-controller"
#: The label with the hash.
LABEL = "funker.controller"
#: Seconds without a byte from the registry after which the image is built instead.
SILENCE_S = 10.0

#: Files at the top of the context.
_TOP = (
    "constraints.txt",
    "compose.yaml",
    "compose.publish.yaml",
    "compose.http.yaml",
    "compose.https.yaml",
    "compose.postgresql.yaml",
    "compose.registry.yaml",
)


def provide(*, docker: DockerClient, base: str | None = None) -> Image:
    """Return the published image, or build one: in a clone, on a given base, without a registry.

    Raises `BaseImageError` or `BuildError`.
    """
    published = packaged.controller_image()
    if not published or base:
        return build(docker=docker, base=base)
    with engine_errors(f"can't pull {published}"):
        found = None
        # Once built, an image stays in use: a registry that is back needn't restart the controller.
        if not _was_built(docker):
            found = inspect_image(docker, published) or _pulled(docker, published)
    if found is None:
        return build(docker=docker)
    return Image(str(found["Id"]), published, NAME, platform_of(found))


def build(*, docker: DockerClient, base: str | None = None) -> Image:
    """Return the image, built unless the engine has it. Raises `BaseImageError` or `BuildError`."""
    files = context()
    with engine_errors(f"can't build {NAME}"):
        found = base_image(docker, base or DEFAULT_BASE)
        planned = _plan_on(found, files)
        argument = {"BASE": str(found["Id"])}
        image = ensure_planned(docker, planned, extra=files, buildargs=argument)
    return Image(image, planned.tag, NAME, platform_of(found))


def plan(dockerfile: str, files: Mapping[str, bytes], *, base_id: str, platform: str) -> Plan:
    """Name the image by the hash of all that goes into it."""
    version = digest([dockerfile, base_id, platform, file_digests(files)])
    return Plan(
        tag=f"{NAME}:{version[:TAG_DIGITS]}",
        dockerfile=dockerfile,
        labels={LABEL: version, LABEL_BASE: base_id, LABEL_PLATFORM: platform},
    )


def _plan_on(base: Mapping[str, Any], files: Mapping[str, bytes]) -> Plan:
    dockerfile = packaged.text("Dockerfile")
    return plan(dockerfile, files, base_id=str(base["Id"]), platform=platform_of(base))


def _was_built(docker: DockerClient) -> bool:
    base = inspect_image(docker, DEFAULT_BASE)
    return base is not None and find_planned(docker, _plan_on(base, context())) is not None


def _pulled(docker: DockerClient, reference: str) -> Mapping[str, Any] | None:
    announce(f"pulling {reference}")
    try:
        pull(reference, docker=docker, silence_s=SILENCE_S)
    except PullError as error:
        announce(error.message)
        return None
    return inspect_image(docker, reference)


def context() -> dict[str, bytes]:
    """What the Dockerfile copies, by path, as in a clone."""
    paths = runtime.code(Path(funker.__file__).parent, "funker")
    paths |= runtime.code(runtime.directory(), "runtime/python/funker_runtime")
    files = {path: file.read_bytes() for path, file in paths.items()}
    return files | {name: packaged.text(name).encode() for name in _TOP}
