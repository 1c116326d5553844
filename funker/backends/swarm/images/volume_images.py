"""Decides which volumes a function's user gets, and finds or builds the image that does this.

`funker.images.mount_points` explains how.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable
from dataclasses import replace

from funker.backends.errors import BackendError
from funker.backends.models import PreparedImage
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.images import function_images
from funker.images import builder, mount_points
from funker.images.dockerfiles.runtime_dockerfile import unprivileged_user
from funker.images.plan import TAG_DIGITS, digest, has_runtime
from funker.images.registry import find_pushed, push
from funker.progress_log import report_warning
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec, Mount
from funker.spec.versions import image_identity
from funker.spec.web_defaults import is_root


def owned_targets(mounts: Iterable[Mount], foreign_volumes: Collection[str]) -> list[str]:
    """Return the targets of the volumes that the function's user gets. Pure.

    A volume with a driver or options, like the `foreign_volumes`, may be somebody's directory.
    """
    return sorted(
        posixpath.normpath(mount.target)
        for mount in mounts
        if mount.type == "volume"
        and not (mount.read_only or mount.volume_nocopy or mount.volume_options)
        and mount.has_default_driver
        and mount.source not in foreign_volumes
    )


def with_writable_volumes(engine: Engine, spec: FunctionSpec, registry: str) -> FunctionSpec:
    """See `ImageBuilder.with_writable_volumes`."""
    with engine.errors():
        volumes = engine.api.volumes()["Volumes"] or ()
    foreign = {each["Name"] for each in volumes if each["Driver"] != "local" or each["Options"]}
    targets = owned_targets(spec.mounts, foreign)
    user = spec.user or unprivileged_user("")
    if not targets or is_root(user):
        return spec
    try:
        image = _prepare(engine, spec, user, targets, registry)
    except FunkerError as error:
        report_warning(
            f"a new volume at {', '.join(targets)} may not be writable: {error.message}. Create "
            f"the directory in the image, and give it to the user {user}"
        )
        return spec
    return spec.changed(image=image.image, image_name=image.image_name) if image else spec


def _prepare(
    engine: Engine, spec: FunctionSpec, user: str, targets: list[str], registry: str
) -> PreparedImage | None:
    """Return None if the image is right as it is. Raises `FunkerError`."""
    docker = engine.client
    version = digest([image_identity(spec), user, targets])
    planned = mount_points.plan(spec.name, spec.image, version)
    image = PreparedImage(image="", image_name=planned.tag)
    if registry and (
        pushed := find_pushed(spec.name, registry, version[:TAG_DIGITS], docker=docker)
    ):
        return replace(image, image=pushed)
    with engine.errors():
        image_id = builder.find_planned(docker, planned)
        if image_id is None:
            if not has_runtime(function_images.config_of(engine, spec.image)):
                raise BackendError("Funker didn't build this image")
            parent = engine.api.inspect_image(spec.image)["Id"]
            planned = mount_points.plan(spec.name, parent, version)
            buildx = function_images.buildx_for(engine)
            image_id = mount_points.build(
                planned, parent, user, targets, docker=docker, buildx=buildx
            )
        if image_id is None:
            return None
        if not registry and "@" in spec.image and len(engine.api.nodes()) > 1:
            raise BackendError("without `--registry`, other nodes couldn't pull a changed image")
    if registry:
        built = builder.Image(image_id, planned.tag, spec.name, spec.platform)
        image_id = push(built, registry, docker=docker, version=version[:TAG_DIGITS])
    return replace(image, image=image_id)
