"""Builds, finds and pushes functions' images."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Any, cast

import docker.errors
from docker.types import LogConfig
from requests.exceptions import RequestException

from funker.backends.errors import LOGIN_HINT, BackendError, ImageMissing, RuntimeTooOld
from funker.backends.models import PreparedImage
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ImageDetails, Service
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.service_reader import container_of
from funker.images import base_images, builder, custom_image, web_image
from funker.images.builder import Image
from funker.images.buildx import Buildx, find_buildx
from funker.images.dockerfiles.runtime_dockerfile import ENTRYPOINT, unprivileged_user
from funker.images.dockerfiles.stages import BaseImage
from funker.images.origin import pullable_reference
from funker.images.references import familiar_name, is_local_name, repository_of
from funker.images.registry import find_pushed, push
from funker.images.runtime import has_old_runtime, sets_secret_variables, version_in_image
from funker.images.source.reader import Source
from funker.progress_log import report_progress, report_warning
from funker.spec import SpecError
from funker.spec.labels import IMAGE_LABEL, read_port

#: Length of Docker's short image IDs. A shorter reference is treated as a name.
_SHORT_ID_LENGTH = 12


def runtime_versions(engine: Engine, services: Iterable[Service]) -> dict[str, str]:
    """Return each function's runtime version. Omits functions whose image isn't on this engine."""
    references = {service["Spec"]["Name"]: container_of(service)["Image"] for service in services}
    versions = {}
    with engine.errors():
        for reference in set(references.values()):
            with contextlib.suppress(docker.errors.NotFound):
                versions[reference] = version_in_image(engine.api.inspect_image(reference))
    return {name: versions[image] for name, image in references.items() if image in versions}


def buildx_for(engine: Engine) -> Buildx | None:
    """Return this machine's buildx, directed at the engine. None for the classic builder."""
    return find_buildx(engine.cli_environment(os.environ))


def prepare(
    engine: Engine,
    source: Source,
    *,
    base: str | None,
    registry: str | None,
    tag: str | None,
) -> PreparedImage:
    """Build and push a source's image, unless the registry already has an image of this source."""
    docker = engine.client
    if source.options.pull:
        names = [base or source.default_base, *([source.node_image] if source.needs_node else [])]
        with engine.errors():
            base_images.pull_newer(map(BaseImage, names), docker=docker)
    if source.has_custom_dockerfile:
        return _prepare_custom(engine, source, base=base, registry=registry, tag=tag)
    planned = builder.plan_build(source, base=base, docker=docker, buildx=buildx_for(engine))
    version = _version(planned.plan.tag)
    if registry and not tag:
        pushed_image = find_pushed(source.name, registry, version, docker=docker)
        if pushed_image:
            return PreparedImage(
                image=pushed_image, image_name=planned.plan.tag, platform=planned.platform
            )
    image = builder.build_planned(planned, docker=docker)
    if tag is not None:
        image = builder.tagged(image, tag, docker=docker)
    return _push_if_needed(engine, image, registry, version)


def _prepare_custom(
    engine: Engine, source: Source, *, base: str | None, registry: str | None, tag: str | None
) -> PreparedImage:
    docker = engine.client
    planned = custom_image.plan(source, docker=docker, base=base, buildx=buildx_for(engine))
    image = custom_image.build(planned, docker=docker, registry=registry)
    version = _version(image.tag) if planned.is_hashed else ""
    if tag is not None:
        image = builder.tagged(image, tag, docker=docker)
    with engine.errors():
        user = _own_user(engine.api.inspect_image(image.id))
    return replace(_push_if_needed(engine, image, registry, version), user=user)


def _own_user(image: ImageDetails) -> str:
    """Return the `USER` of an image's inspect result, unless replicas get the default user."""
    user = unprivileged_user(image["Config"].get("User") or "")
    return "" if user == unprivileged_user("") else user


def _version(tag: str) -> str:
    return tag.rpartition(":")[2]


def prepare_existing(
    engine: Engine,
    reference: str,
    function: str,
    *,
    port: int | None,
    is_background_worker: bool = False,
    base: str | None,
    registry: str | None,
) -> PreparedImage:
    """Prepare an existing image for a deploy. That of a web server or a worker gets the runtime.

    As with `docker service create`, a newer image with the same name in the registry takes
    precedence over the local one. Without `port`, a web server's only exposed port is used.
    """
    has_digest = "@sha256:" in reference
    cached = _find(engine, reference)
    if has_digest and cached is None:
        try:
            cached = _pull(engine, reference)
        except ImageMissing:  # other nodes may be able to pull it
            return PreparedImage(image=reference, image_name=reference)
    local = cached or _pull(engine, reference)
    details, by_digest = _inspect(engine, reference, local)
    if cached and by_digest and not has_digest and _has_newer(engine, cached.tag, details):
        local = _pull(engine, cached.tag)
        details, by_digest = _inspect(engine, reference, local)
    implied_port = (
        None if port or is_background_worker else web_image.implied_port(details["Config"])
    )
    if implied_port and not _runs_without_port(engine, function, local.tag):
        port = implied_port
    server = web_image.build(
        details,
        function,
        port,
        is_background_worker=is_background_worker,
        docker=engine.client,
        base=base,
        buildx=buildx_for(engine),
    )
    if server is not None:
        return replace(_push_if_needed(engine, server, registry), user=_own_user(details))
    if has_old_runtime(details["Config"]):
        raise RuntimeTooOld(
            f"the runtime in {reference} is too old for this release",
            hint="Deploy its source, or build it again with `funker build PATH`. "
            "`funker rebuild NAME` renews the image of a deployed function.",
        )
    options = web_image.startup_options(details["Config"], port)
    image = replace(local, name=function or local.name, startup_hints=options)
    if has_digest or (by_digest and not registry):
        prepared = _prepared(replace(image, tag=reference), reference if has_digest else by_digest)
    else:
        prepared = _push_if_needed(engine, image, registry)
    return replace(prepared, user=_own_user(details))


def _runs_without_port(engine: Engine, function: str, reference: str) -> bool:
    """Whether the function runs an image of this repository, which has a runtime of its own."""
    with engine.errors():
        try:
            labels = engine.api.inspect_service(function)["Spec"].get("Labels") or {}
        except docker.errors.NotFound:
            return False
        except docker.errors.APIError as error:
            if error.status_code == HTTPStatus.SERVICE_UNAVAILABLE:  # only builds, without a swarm
                return False
            raise
    deployed, new = (
        repository_of(familiar_name(name).partition("@")[0])
        for name in (labels.get(IMAGE_LABEL, ""), reference)
    )
    return deployed == new and read_port(labels) is None


def _inspect(engine: Engine, reference: str, local: Image) -> tuple[ImageDetails, str]:
    """Inspect an image. Returns its details and its `pullable_reference`."""
    with engine.errors():
        details: ImageDetails = engine.api.inspect_image(local.id)
    return details, pullable_reference(reference, details, docker=engine.client)


def _has_newer(engine: Engine, tag: str, image: ImageDetails) -> bool:
    try:
        with engine.errors():
            newest = engine.api.inspect_distribution(tag)["Descriptor"]["digest"]
    except BackendError:  # the registry is unreachable
        return False
    return f"{repository_of(tag)}@{newest}" not in image["RepoDigests"]


def reference_for_nodes(
    engine: Engine, image: str, services: Iterable[Service], *, prefer_pullable: bool = False
) -> str:
    """Return the image's `name@digest` if nodes can pull it, or else its ID.

    If one of the `services` already runs this image, returns the reference that the service uses.
    With `prefer_pullable`, it doesn't if that is an ID, and nodes can pull the image by now.
    """
    if "@" in image:
        return image
    try:
        details = engine.api.inspect_image(image)
    except docker.errors.NotFound:
        _pull(engine, image)
        details = engine.api.inspect_image(image)
    names = [str(details["Id"]), *(details.get("RepoDigests") or [])]
    running = (str(container_of(service)["Image"]) for service in services)
    in_use = next((name for name in running if name in names), "")
    if prefer_pullable and "@" not in in_use:
        in_use = ""
    return in_use or pullable_reference(image, details, docker=engine.client) or names[0]


def config_of(engine: Engine, image: str) -> Mapping[str, Any]:
    """Return the `Config` of an image, which is pulled if necessary. Raises `ImageMissing`."""
    if builder.inspect_image(engine.client, image) is None:
        _pull(engine, image)
    config: Mapping[str, Any] = engine.api.inspect_image(image)["Config"]
    return config


def is_too_old(engine: Engine, image: str, *, pull: bool = True) -> bool:
    """Whether a service's image has too old a runtime. Raises `ImageMissing` if that is unknown.

    Only an image with a digest is pulled, because a name may stand for another image by now.
    """
    with engine.errors():
        if not (pull and "@" in image) and builder.inspect_image(engine.client, image) is None:
            raise ImageMissing(f"no image {image} in the engine")
        return has_old_runtime(config_of(engine, image))


def push_existing(engine: Engine, reference: str, registry: str) -> str:
    local = _find(engine, reference)
    if local is None:
        raise ImageMissing(
            f"no image {reference} in the engine",
            hint="Build it with `funker build PATH`, or give the path.",
        )
    return push(local, registry, docker=engine.client)


def _find(engine: Engine, reference: str) -> Image | None:
    """Return the newest image with this ID or name. The name `add` also finds `funker/add`."""
    if "@sha256:" in reference:
        details = builder.inspect_image(engine.client, reference)
        return None if details is None else _as_image(cast(ImageDetails, details), reference)
    with engine.errors():
        images = engine.api.images()
    reference = familiar_name(reference)
    tagged = repository_of(reference) != reference
    exact = reference if tagged else f"{reference}:latest"
    names = {reference, f"funker/{reference}"}
    digits = reference.removeprefix("sha256:")
    matches = [
        (image, name)
        for image in images
        for name in image.get("RepoTags") or [""]
        if name in names
        or repository_of(name) in names
        or (len(digits) >= _SHORT_ID_LENGTH and image["Id"].startswith(f"sha256:{digits}"))
    ]
    if not matches:
        return None
    image, name = max(matches, key=lambda pair: (pair[1] == exact, pair[0]["Created"]))
    tag = name if name and name != "<none>:<none>" else image["Id"]
    return _image(image["Id"], tag, image.get("Labels") or {})


def _image(id: str, tag: str, labels: Mapping[str, str]) -> Image:
    """For an untagged image, `tag` is the ID."""
    return Image(
        id=id,
        tag=tag,
        name=repository_of(tag.partition("@")[0]).rpartition("/")[2],
        platform=labels.get("funker.platform", ""),
    )


def volumes_of(engine: Engine, image: str) -> list[str]:
    """Return the paths of an image's `VOLUME`s, if this engine has the image."""
    with engine.errors():
        details = builder.inspect_image(engine.client, image)
    return [*(details["Config"].get("Volumes") or ())] if details else []


def require_secret_variables(engine: Engine, image: PreparedImage) -> None:
    """Raise `SpecError` unless the image's runtime sets secret variables, or `ImageMissing`."""
    with engine.errors():
        config = config_of(engine, image.image)
    if not sets_secret_variables(config):
        raise SpecError(
            "secret",
            f"the runtime in {image.image_name} can't set a secret as a variable",
            hint="Leave out `type=env`, and read the secret's file.",
        )
    if not _starts_runtime(config):
        report_warning(
            f"{image.image_name} has its own ENTRYPOINT, so it gets secret variables only when it "
            "starts the runtime. Read them in the handler, and not before `funker.handle`"
        )


def exec_entrypoint(engine: Engine, image: str) -> list[str] | None:
    """Return the command that starts the image's runtime, whatever its own ENTRYPOINT is.

    Returns None unless this engine has the image, and its runtime supports FUNKER_EXEC.
    """
    with engine.errors():
        if builder.inspect_image(engine.client, image) is None:
            return None
        config = config_of(engine, image)
    if not sets_secret_variables(config):
        return None
    return [*(config["Entrypoint"] if _starts_runtime(config) else ENTRYPOINT)]


def _starts_runtime(config: Mapping[str, Any]) -> bool:
    return config.get("Entrypoint") == ENTRYPOINT or web_image.has_relocatable_runtime(config)


def run_python(
    engine: Engine,
    reference: str,
    arguments: Sequence[str],
    *,
    env: Mapping[str, str],
    timeout_s: float,
) -> str:
    """Run the image's Python in a container without a network, and return its standard output."""
    api = engine.api
    with engine.errors():
        if builder.inspect_image(engine.client, reference) is None:  # only the registry has it
            _pull(engine, reference)
        container = api.create_container(
            reference,
            entrypoint=["python3", "-P", "-B"],
            command=[*arguments],
            environment=dict(env),
            host_config=api.create_host_config(
                network_mode="none",
                # The engine's default log driver may not be readable.
                log_config=LogConfig(type=LOG_DRIVER["Name"], config=LOG_DRIVER["Options"]),
                read_only=True,
                tmpfs={"/tmp": "size=64m"},  # noqa: S108 - in the container
                cap_drop=["ALL"],
                security_opt=["no-new-privileges"],
                pids_limit=1024,
            ),
        )
        try:
            api.start(container)
            try:
                api.wait(container, timeout=timeout_s)
            except docker.errors.APIError:
                raise
            except RequestException:
                raise BackendError(f"Python didn't finish within {timeout_s:g} s") from None
            return str(api.logs(container, stderr=False, tail=100).decode(errors="replace"))
        finally:
            api.remove_container(container, force=True, v=True)


def _pull(engine: Engine, reference: str) -> Image:
    if is_local_name(reference):
        raise ImageMissing(
            f"no image {reference} in the engine",
            hint="Build it on this engine, or give the name that it has in a registry.",
        )
    report_progress(f"pulling {reference}")
    try:
        with engine.errors():
            image = engine.client.images.pull(reference)
    except BackendError as error:
        raise ImageMissing(
            f"no image {reference} in the engine, nor from its registry: {error.message}",
            hint=f"Check the name. {LOGIN_HINT}",
        ) from error
    return _as_image(cast(ImageDetails, image.attrs), reference)


def _as_image(image: ImageDetails, name: str) -> Image:
    return _image(str(image["Id"]), name, image["Config"].get("Labels") or {})


def _push_if_needed(
    engine: Engine, image: Image, registry: str | None, version: str = ""
) -> PreparedImage:
    if not registry:
        return _prepared(image, image.id)
    return _prepared(image, push(image, registry, docker=engine.client, version=version))


def _prepared(image: Image, reference: str) -> PreparedImage:
    return PreparedImage(
        image=reference,
        image_name=image.tag,
        platform=image.platform,
        startup_hints=image.startup_hints,
        port=image.port,
    )
