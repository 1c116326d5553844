"""Builds the image of a source that has its own Dockerfile, and finds earlier builds of it.

    Dockerfile ── has the runtime? ──► a function: finish the image (`custom_dockerfile`)
                       └─ no ────────► a web server: add the runtime (`web_image`)

Either image is tagged with a hash of the build's inputs, including its base images. The hash is the
same on every engine, so that one without a cache finds the image in the registry.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from docker import DockerClient

from funker.images import base_images, builder, web_image
from funker.images.builder import BuildPlan, Image, engine_errors
from funker.images.buildx import Buildx
from funker.images.dockerfiles import stages
from funker.images.dockerfiles.stages import BaseImage
from funker.images.errors import BuildError, SourceError
from funker.images.plan import LABEL_SOURCE, digest, has_runtime, tag_of
from funker.images.references import familiar_name
from funker.images.registry import PullError, find_pushed, pull
from funker.images.source.reader import Source
from funker.progress_log import report_progress
from funker.spec.parse.build_options import PROXY_ARGUMENT

#: Matches the names of the runtime images. Their hash is already part of the plan.
_RUNTIME_IMAGE = re.compile(r"funker[-/](python|node)(:.*)?")
#: Matches the build arguments that need no `ARG` line.
_PREDEFINED_ARGUMENT = re.compile(r"BUILDKIT_\w+|SOURCE_DATE_EPOCH|(BUILD|TARGET)[A-Z]+")


@dataclass(frozen=True)
class CustomPlan:
    build: BuildPlan
    #: The base images that the engine or a registry has.
    bases: tuple[BaseImage, ...]
    #: Whether the hash covers all inputs. If not, only a build shows whether the image has changed.
    is_hashed: bool

    @property
    def server_hash(self) -> str:
        """The hash of the image if it turns out to lack the runtime."""
        kind = ["worker"] if self.build.source.is_background_worker else []
        return digest([self.build.plan.labels[LABEL_SOURCE], web_image.recipe_hash(), *kind])


def plan(
    source: Source, *, docker: DockerClient, base: str | None, buildx: Buildx | None
) -> CustomPlan:
    """Plan the image. With the option `pull`, the base images are updated first.

    Raises `SourceError`, `BaseImageError` or `BuildError`.
    """
    _check_options(source)
    planned = builder.plan_build(source, docker=docker, base=base, buildx=buildx)
    inputs = stages.inputs_of(
        source.dockerfile(),
        target=source.options.target,
        args=builder.dockerfile_args(planned),
        platform=planned.platform,
    )
    images = [
        image
        for image in inputs.images
        if not _RUNTIME_IMAGE.fullmatch(familiar_name(image.reference))
    ]
    with engine_errors(f"can't build {source.name}"):
        if source.options.pull:
            others = (image for image in images if image.reference != planned.base)
            base_images.pull_newer(others, docker=docker)
        identities = {image: base_images.identity_of(image, docker=docker) for image in images}
    return CustomPlan(
        planned.with_bases([*identities.values()]),
        bases=tuple(image for image, identity in identities.items() if identity),
        is_hashed=inputs.is_complete and all(identities.values()),
    )


def _check_options(source: Source) -> None:
    """Raise `SourceError` for an unknown stage, or for an option that the build wouldn't use."""
    text = source.dockerfile()
    path = source.dockerfile_path
    options = source.options
    if options.target and options.target.lower() not in (names := stages.stage_names(text)):
        hint = f"Its stages are {', '.join(names)}." if names else "Name one: `FROM IMAGE AS NAME`."
        raise SourceError(f"--target: {path} has no stage {options.target}", hint=hint)
    for name in sorted(options.args.keys() - stages.argument_names(text)):
        if not (_PREDEFINED_ARGUMENT.fullmatch(name) or PROXY_ARGUMENT.fullmatch(name)):
            raise SourceError(
                f"--build-arg {name} has no effect, because {path} has no `ARG {name}`",
                hint="Leave it out, or add that line.",
            )
    if options.command:
        raise SourceError(
            f"--build-command has no effect, because {path} builds the image",
            hint=f"Leave it out, and add the command to {path} as a `RUN` line.",
        )
    for secret in options.secrets:
        if "type=secret" not in text or secret.id not in text:
            raise SourceError(
                f"--build-secret has no effect, because {path} doesn't mount {secret.id}",
                hint=f"Leave it out, or use it with `RUN --mount=type=secret,id={secret.id}`.",
            )


def build(planned: CustomPlan, *, docker: DockerClient, registry: str | None = None) -> Image:
    """Build the image, unless the engine or the registry has it.

    Raises `SourceError`, `BaseImageError` or `BuildError`.
    """
    source = planned.build.source
    with engine_errors(f"can't build {source.name}"):
        if image := _find(planned, docker, registry):
            return image
        report_progress(f"building {source.dockerfile_path}")
        base_images.pull_missing(planned.bases, docker=docker)
        with builder.built_dockerfile(planned.build, docker=docker) as attrs:
            if has_runtime(attrs["Config"]):
                return builder.finish_function(planned.build, attrs, docker=docker)
            port = source.port
            if not (port or source.is_background_worker):
                port = _only_port(source, web_image.exposed_ports(attrs["Config"]))
            server = web_image.build(
                attrs,
                source.name,
                port,
                is_background_worker=source.is_background_worker,
                docker=docker,
                base=planned.build.base,
                buildx=planned.build.buildx,
                command=source.command,
                source_hash=planned.server_hash if planned.is_hashed else "",
            )
    assert server is not None
    return server


def _find(planned: CustomPlan, docker: DockerClient, registry: str | None) -> Image | None:
    """Return an earlier build from the engine, or else from the registry."""
    name = planned.build.source.name
    # A function's image is reused even if the Dockerfile downloads files.
    hashes = [planned.build.plan.labels[LABEL_SOURCE]]
    if planned.is_hashed:
        hashes.append(planned.server_hash)
    for remote in (None, registry) if registry and planned.is_hashed else (None,):
        for source_hash in hashes:
            tag = tag_of(name, source_hash)
            reference = _pull_pushed(name, remote, tag, docker) if remote else tag
            attrs = builder.inspect_image(docker, reference) if reference else None
            if attrs and (attrs["Config"].get("Labels") or {}).get(LABEL_SOURCE) == source_hash:
                image = Image(attrs["Id"], tag, name, planned.build.platform)
                if source_hash == planned.server_hash:
                    image = web_image.with_server_labels(image, attrs)
                return builder.tagged(image, tag, docker=docker)
    return None


def _pull_pushed(name: str, registry: str, tag: str, docker: DockerClient) -> str:
    """Pull the registry's copy of an image, and return its reference, or "" if there is none.

    A deploy needs the image's user and port, and the engine only reads those from a local copy.
    """
    if reference := find_pushed(name, registry, tag.rpartition(":")[2], docker=docker):
        report_progress(f"pulling {reference}")
        try:
            pull(reference, docker=docker)
        except PullError as error:
            report_progress(f"{error.message}. Building it again")
    return reference


def _only_port(source: Source, exposed: list[int]) -> int:
    """Return the port of a web server that has no `--port`. Raises `BuildError`."""
    if len(exposed) == 1:
        return exposed[0]
    problem = f"{source.dockerfile_path}: the Dockerfile's image does not contain the runtime"
    if exposed:
        raise BuildError(
            f"{problem}, and exposes the ports {', '.join(map(str, exposed))}",
            hint=f"Choose the port of its web server: `--port {exposed[0]}`.",
        )
    raise BuildError(
        f"{problem}, and exposes no TCP port",
        hint="For a web server, add `--port 8000` or `EXPOSE 8000`, and for a background worker "
        "`--worker`. For a function, begin its last stage with `ARG FUNKER_BASE` and "
        "`FROM ${FUNKER_BASE}`.",
    )
