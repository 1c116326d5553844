"""Gives a function's image the current runtime, for a rebuild, a rollback or a restore."""

from __future__ import annotations

from dataclasses import replace

from funker.backends import hash_seed
from funker.backends.errors import ImageMissing
from funker.backends.models import PreparedImage
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.images.function_images import buildx_for, is_too_old
from funker.backends.swarm.services.service_reader import (
    container_of,
    grace_period_of,
    image_of,
    is_function,
    stop_settings,
    variables_of,
)
from funker.backends.swarm.services.service_spec import NANOSECONDS
from funker.images.references import repository_of
from funker.images.registry import push
from funker.images.runtime_upgrade import renew
from funker.progress_log import report_warning
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.labels import IMAGE_LABEL, PRELOADS_LABEL
from funker.spec.replica_env import IMAGE_VARIABLE
from funker.spec.versions import CODE_LABEL, code_of, identity_of


def has_old_runtime(engine: Engine, image: str) -> bool:
    """Whether the image is known to be too old. If it can't be inspected, the router checks it."""
    try:
        return is_too_old(engine, image)
    except ImageMissing:
        return False


def with_supported_runtime(engine: Engine, spec: FunctionSpec) -> FunctionSpec:
    """Return a stored version's spec, with a renewed image if its runtime is too old."""
    if not has_old_runtime(engine, spec.image):
        return spec
    renewed = renew_image(engine, spec.name, spec.image)
    if renewed is None:
        return spec
    labels = spec.labels | {CODE_LABEL: code_of(spec)}
    return spec.changed(image=renewed.image, image_name=renewed.image_name, labels=labels)


def renew_archived(engine: Engine, spec: ServiceSpec) -> None:
    """Give an archived function a renewed image if its runtime is too old. Warns if that fails."""
    name = spec["Name"]
    image = container_of({"Spec": spec})["Image"]
    if not (is_function({"Spec": spec}) and has_old_runtime(engine, image)):
        return
    try:
        if renewed := renew_image(engine, name, image):
            set_image(spec, renewed.image, renewed.image_name)
    except FunkerError as error:  # the other functions must come back all the same
        report_warning(
            f"{name} gets no calls until you run `funker rebuild {name}`, because its runtime is "
            f"too old and can't be renewed now: {error.message}"
        )


def renew_image(
    engine: Engine, name: str, old_image: str, *, registry: str | None = None
) -> PreparedImage | None:
    """Build the image with the current runtime, and push it. None if it has that runtime."""
    image = renew(old_image, name=name, docker=engine.client, buildx=buildx_for(engine))
    if image is None:
        return None
    reference = image.id
    old_registry, _, repository = repository_of(old_image.partition("@")[0]).rpartition("/")
    if registry or ("@" in old_image and old_registry):
        image = image if registry else replace(image, name=repository)
        reference = push(image, registry or old_registry, docker=engine.client)
    return PreparedImage(image=reference, image_name=image.tag)


def set_image(spec: ServiceSpec, image: str, image_name: str) -> None:
    """Edit a service's spec to run an image with the same code and the current runtime."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    spec["Labels"].setdefault(CODE_LABEL, identity_of(container["Image"], image_of({"Spec": spec})))
    spec["Labels"][IMAGE_LABEL] = image_name
    container["Image"] = image
    variables = variables_of(spec) | {IMAGE_VARIABLE: image}
    if IMAGE_VARIABLE in variables_of(spec):  # a stack file would take the seed away again
        variables = hash_seed.variables(hash_seed.new()) | variables
    if spec["Labels"].pop(PRELOADS_LABEL, ""):
        variables["FUNKER_PRELOAD"] = "True"
    container["Env"] = [f"{key}={value}" for key, value in sorted(variables.items())]
    # The current runtime may drain for longer than the one that the service was made for.
    grace = max(grace_period_of(spec), stop_settings(spec).stop_grace)
    container["StopGracePeriod"] = round(grace * NANOSECONDS)
