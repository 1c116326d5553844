"""Builds a function's image on the Docker engine.

`funker.images.dockerfiles` defines what an image contains. This module sends the build context to
the engine and translates its errors. With a `buildx`, BuildKit builds the image. Otherwise the
classic builder does, which works through the API of every engine and needs no local `docker`
command.
"""

from __future__ import annotations

import io
import os
import re
import secrets
import tarfile
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any

from docker import DockerClient
from docker.errors import APIError, DockerException, ImageNotFound
from requests.exceptions import RequestException

from funker.images.build_log import NO_BUILDKIT_HINT, BuildLog
from funker.images.buildx import Buildx, BuildxUnusable
from funker.images.dockerfiles import buildkit_features
from funker.images.dockerfiles.custom_dockerfile import custom_image_problem, finish_dockerfile
from funker.images.dockerfiles.fewer_steps import with_fewer_steps
from funker.images.dockerfiles.function_dockerfile import base_language, context, plan_function
from funker.images.dockerfiles.runtime_dockerfile import NodeImage, plan_runtime
from funker.images.errors import BaseImageError, BuildError
from funker.images.files.dockerignore import DOCKERIGNORE
from funker.images.files.selection import SourceFile, in_memory
from funker.images.languages.language_versions import has_newer_python
from funker.images.languages.requested_versions import (
    NODE_JS,
    check_versions,
    version_warnings,
    versions_in_image,
)
from funker.images.plan import Plan, repository
from funker.images.references import is_local_name
from funker.images.runtime import runtime_files
from funker.images.source.reader import Source, check_syntax, read_source
from funker.progress_log import report_progress, report_warning
from funker.spec.parse.build_options import BASE_ARGUMENT

#: Fixed modification time (1980-01-01) of all files in a build context, for reproducible layers. It
#: isn't 0 because zip files can't store times before 1980.
FIXED_MTIME = 315532800

#: The name of a user's Dockerfile in the context of the classic builder.
_HIDDEN_DOCKERFILE = ".funker.Dockerfile"

#: Matches the image that a stage of a generated Dockerfile starts from.
_PARENT = re.compile(r"(?<=^FROM )\S+", re.MULTILINE)

#: Held while building a runtime image, so that parallel deploys don't build it twice.
_RUNTIME_BUILD_LOCK = threading.Lock()


@dataclass(frozen=True)
class Image:
    id: str
    tag: str  # funker/NAME:HASH, or the caller's own tag
    name: str
    platform: str  # like linux/amd64
    startup_hints: tuple[str, ...] = ()  # options to suggest if replicas fail to start
    port: int | None = None  # of a web server whose image got the runtime


@dataclass(frozen=True)
class BuildPlan:
    source: Source
    base: str
    platform: str
    plan: Plan
    #: The plan of the runtime image, which all functions of this language share.
    runtime: Plan
    files: Mapping[str, bytes]
    #: None for the classic builder.
    buildx: Buildx | None = None

    def with_bases(self, identities: Sequence[str]) -> BuildPlan:
        """Return the plan with a hash that covers the base images of a custom Dockerfile."""
        return replace(self, plan=plan_function(self.source, self.runtime, identities))


def plan_build(
    source: Source, *, docker: DockerClient, base: str | None = None, buildx: Buildx | None = None
) -> BuildPlan:
    """Plan a source's image without building it.

    Raises `SourceError`, `BaseImageError` or `BuildError`.
    """
    if source.has_custom_dockerfile and buildx is None:
        _check_for_classic_builder(source)
    if not source.has_custom_dockerfile:
        check_versions(source.requested_versions)
    base = base or source.default_base
    with engine_errors(f"can't build {source.name}"):
        base_attrs = base_image(docker, base)
        environment = base_attrs["Config"].get("Env") or []
        in_use = versions_in_image(environment)
        node = None
        if source.needs_node and NODE_JS not in in_use:
            node = _node_image(docker, source.node_image, base_attrs)
            in_use[NODE_JS] = (node.major,)
        if not source.has_custom_dockerfile:
            for warning in version_warnings(source.requested_versions, in_use, base=base):
                report_warning(warning, source=source.location)
        if not has_newer_python(environment):
            check_syntax(source)
        platform = platform_of(base_attrs)
        files = runtime_files()
        runtime = plan_runtime(
            base_id=base_attrs["Id"],
            platform=platform,
            runtime=files,
            language=base_language(source),
            node=node,
        )
    plan = plan_function(source, runtime)
    return BuildPlan(source, base, platform, plan, runtime, files, buildx)


def _node_image(docker: DockerClient, name: str, base: Mapping[str, Any]) -> NodeImage:
    """Return the image that provides Node.js, pulling it if needed. Raises `BaseImageError`."""
    platform = platform_of(base)
    try:
        attrs = base_image(docker, name, platform=platform)
    except BaseImageError as error:
        hint = (
            f"Node.js is copied from it. Run `docker pull {name}`, or choose a base image that has "
            "Node.js and sets NODE_VERSION, such as your registry's copy, with --base."
        )
        raise BaseImageError(error.message, hint=hint) from error
    if attrs["Architecture"] != base["Architecture"]:
        raise BaseImageError(
            f"{name} is for {platform_of(attrs)}, and the base image for {platform}",
            hint=f"Run `docker pull --platform {platform} {name}`.",
        )
    return NodeImage(name, attrs["Id"])


def _check_for_classic_builder(source: Source) -> None:
    """Raise `BuildError` if the classic builder can't build the Dockerfile as it is written."""
    text = source.dockerfile()
    path = source.dockerfile_path
    if feature := buildkit_features.unsupported_feature(text):
        hint = f"{feature.remedy} {NO_BUILDKIT_HINT}".lstrip()
        raise BuildError(f"{path}:{feature.line}: {feature.name} needs BuildKit", hint=hint)
    if source.options.secrets:
        raise BuildError("--build-secret needs BuildKit", hint=NO_BUILDKIT_HINT)
    for line, name, remedy in buildkit_features.empty_platform_arguments(text):
        if name not in source.options.args:
            problem = f"{name} is empty, because only BuildKit sets it"
            report_warning(f"{path}:{line}: {problem}. {remedy}")


def build(
    source: Source | Path | str,
    *,
    docker: DockerClient,
    name: str | None = None,
    base: str | None = None,
    tag: str | None = None,
    handler: str | None = None,
    buildx: Buildx | None = None,
) -> Image:
    """Build a function's image, unless the engine already has it.

    `tag` is an additional name for the image. Raises `SourceError` or `SpecError` for an invalid
    source, `BaseImageError`, or `BuildError` if a build step fails.
    """
    if not isinstance(source, Source):
        source = read_source(source, name=name, handler=handler)
    build_plan = plan_build(source, docker=docker, base=base, buildx=buildx)
    built = build_planned(build_plan, docker=docker)
    return built if tag is None else tagged(built, tag, docker=docker)


def build_planned(planned: BuildPlan, *, docker: DockerClient) -> Image:
    source = planned.source
    plan = planned.plan
    with engine_errors(f"can't build {source.name}"):
        image = find_planned(docker, plan)
        if image is None:
            report_progress(f"building {plan.tag}")
            if source.has_custom_dockerfile:
                with built_dockerfile(planned, docker=docker) as attrs:
                    image = finish_function(planned, attrs, docker=docker).id
            else:
                ensure_runtime(
                    docker, planned.runtime, planned.files, planned.base, buildx=planned.buildx
                )
                image = _build_generated(
                    docker,
                    plan,
                    buildx=planned.buildx,
                    files=[*context(source)],
                    buildargs=_build_args(source),
                )
    return Image(image, plan.tag, source.name, planned.platform)


def tagged(image: Image, tag: str, *, docker: DockerClient) -> Image:
    """Add a tag to the image."""
    with engine_errors(f"can't tag {image.name}"):
        _tag(docker, image.id, tag)
    return replace(image, tag=tag)


def base_image(
    docker: DockerClient, base: str, *, platform: str | None = None
) -> Mapping[str, Any]:
    """Inspect the base image, pulling it if it is missing. An existing image is never updated."""
    attrs = inspect_image(docker, base)
    if attrs is not None:
        return attrs
    if is_local_name(base):
        raise BaseImageError(
            f"the base image {base} is not in the engine",
            hint="Build it there, or choose another with --base or FUNKER_BASE.",
        )
    report_progress(f"pulling {base}")
    try:
        docker.images.pull(base, platform=platform)
    except (DockerException, RequestException) as exc:
        raise BaseImageError(
            f"the base image {base} is not in the engine and can't be pulled: {_explain(exc)}",
            hint="Check the name, and whether the engine reaches the registry (`docker pull "
            f"{base}`), or choose another with --base or FUNKER_BASE.",
        ) from exc
    attrs = inspect_image(docker, base)
    if attrs is None:
        raise BaseImageError(f"the base image {base} was removed again", hint="Try again.")
    return attrs


def ensure_runtime(
    docker: DockerClient,
    plan: Plan,
    files: Mapping[str, bytes],
    base: str,
    *,
    buildx: Buildx | None,
) -> None:
    context_files = {f"runtime/{path}": data for path, data in files.items()}
    with _RUNTIME_BUILD_LOCK:
        detail = f", the runtime for all functions on {base}"
        image = ensure_planned(docker, plan, buildx=buildx, detail=detail, extra=context_files)
    _tag(docker, image, plan.alias)


def _build_args(source: Source) -> dict[str, str]:
    """Return the build arguments to take from the environment, such as a package registry's token.

    Only the stage that installs packages sees them, and that stage isn't part of the final image.
    """
    modules = source.build_command.modules if source.build_command else None
    steps = [step for step in (source.python, source.build, modules) if step is not None]
    names = {name for step in steps for name in step.variables}
    return {name: os.environ[name] for name in names if name in os.environ}


def dockerfile_args(planned: BuildPlan) -> dict[str, str]:
    """Return the build arguments of a custom Dockerfile."""
    return {**planned.source.options.args, BASE_ARGUMENT: planned.runtime.tag}


@contextmanager
def built_dockerfile(planned: BuildPlan, *, docker: DockerClient) -> Iterator[Mapping[str, Any]]:
    """Build the source's own Dockerfile, and yield the image's inspect result.

    Afterwards the image may only remain as the parent of another. Raises `BuildError`.
    """
    source = planned.source
    ensure_runtime(docker, planned.runtime, planned.files, planned.base, buildx=planned.buildx)
    if planned.buildx is None:
        yield docker.images.get(_build_classic(planned, docker)).attrs
        return
    # Only a tag finds the image: with containerd's store, `--iidfile` has an ID that isn't listed.
    tag = f"{repository(source.name)}/build:{secrets.token_hex(6)}"
    try:
        planned.buildx.build(source, args=dockerfile_args(planned), tag=tag)
        yield docker.images.get(tag).attrs
    finally:  # the image lacks the label by which unused images are found
        with suppress(DockerException, RequestException):
            docker.api.remove_image(tag)


def _build_classic(planned: BuildPlan, docker: DockerClient) -> str:
    source = planned.source
    files = {file.path: file for file in source.context_files()}
    # The engine removes the Dockerfile and .dockerignore from the context if that file lists them.
    ignore_file = files.pop(DOCKERIGNORE, None)
    patterns = ignore_file.read() if ignore_file else DOCKERIGNORE.encode()
    return run(
        docker,
        extra={
            _HIDDEN_DOCKERFILE: source.dockerfile().encode(),
            DOCKERIGNORE: patterns + f"\n{_HIDDEN_DOCKERFILE}\n".encode(),
        },
        files=files.items(),
        buildargs=dockerfile_args(planned),
        path=_HIDDEN_DOCKERFILE,
        target=source.options.target or None,
    )


def finish_function(planned: BuildPlan, attrs: Mapping[str, Any], *, docker: DockerClient) -> Image:
    """Build the function's image from the result of `built_dockerfile`. Raises `BuildError`."""
    source = planned.source
    plan = planned.plan
    config = attrs["Config"]
    problem = custom_image_problem(config, planned.runtime, source)
    if problem is not None:
        raise BuildError(f"{source.dockerfile_path}: {problem[0]}", hint=problem[1])
    finish = finish_dockerfile(
        user=config.get("User") or "",
        handler=source.handler,
        command=source.command,
        port=source.port,
        runtime=source.runtime,
    )
    plan = replace(plan, dockerfile=f"FROM {attrs['Id']}\n{finish}")
    image = _build_generated(docker, plan, buildx=planned.buildx)
    return Image(image, plan.tag, source.name, planned.platform)


def _build_generated(
    docker: DockerClient,
    plan: Plan,
    *,
    buildx: Buildx | None,
    extra: Mapping[str, bytes] | None = None,
    files: Sequence[tuple[str, SourceFile]] = (),
    buildargs: dict[str, str] | None = None,
) -> str:
    """Build a plan whose stages all start from one image of the engine. Return the image's ID."""
    reference = _PARENT.findall(plan.dockerfile)[0]
    parent = docker.images.get(reference).attrs
    dockerfile = with_fewer_steps(plan.labelled(plan.dockerfile), parent["Config"])
    if buildx is not None:
        generated = [(path, in_memory(path, data)) for path, data in (extra or {}).items()]
        try:
            with _named(docker, reference, parent) as name:
                buildx.build_generated(
                    _PARENT.sub(name, dockerfile),
                    [*generated, *files],
                    args=buildargs or {},
                    tag=plan.tag,
                    platform=platform_of(parent),
                )
            return str(docker.images.get(plan.tag).id)
        except BuildxUnusable as error:  # such as behind a proxy that only passes the plain API
            if buildx.is_forced:
                raise
            report_progress(f"using the classic builder, because buildx fails: {error.message}")
    return run(
        docker, dockerfile=dockerfile, extra=extra, files=files, tag=plan.tag, buildargs=buildargs
    )


@contextmanager
def _named(docker: DockerClient, reference: str, image: Mapping[str, Any]) -> Iterator[str]:
    """Yield a tag of the image. BuildKit would take an ID for a name, and look on Docker Hub."""
    if reference != image["Id"]:
        yield reference
        return
    tag = f"funker.invalid/parent:{secrets.token_hex(6)}"  # a host that no registry can have
    _tag(docker, reference, tag)
    try:
        yield tag
    finally:
        if image.get("RepoTags") or image.get("RepoDigests"):  # an image goes with its last name
            with suppress(DockerException, RequestException):
                docker.api.remove_image(tag)


def run(
    docker: DockerClient,
    *,
    dockerfile: str | None = None,
    extra: Mapping[str, bytes] | None = None,
    files: Iterable[tuple[str, SourceFile]] = (),
    tag: str | None = None,
    buildargs: dict[str, str] | None = None,
    path: str | None = None,
    target: str | None = None,
) -> str:
    """Build `dockerfile`, or `path` in the context, with the classic builder. Return the ID."""
    log = BuildLog()
    # Spool sources to disk, because they may not fit in memory. Builds without a source stay in
    # memory, because the reconciler runs them and has no writable disk.
    with tempfile.TemporaryFile() if files else io.BytesIO() as archive:
        generated = {} if dockerfile is None else {"Dockerfile": dockerfile.encode()}
        write_context(archive, {**(extra or {}), **generated}, files)
        archive.seek(0)
        messages = docker.api.build(
            fileobj=archive,
            custom_context=True,
            decode=True,
            rm=True,
            forcerm=True,
            tag=tag,
            buildargs=buildargs,
            dockerfile=path,
            target=target,
        )
        for message in messages:
            for line in log.feed(message):
                report_progress(line, is_step=True)
    if log.error:
        raise BuildError(log.failure(), hint=log.hint())
    if not log.image:
        raise BuildError("the build finished without producing an image")
    return log.image


def ensure_planned(
    docker: DockerClient,
    plan: Plan,
    *,
    buildx: Buildx | None,
    detail: str = "",
    extra: Mapping[str, bytes] | None = None,
    buildargs: dict[str, str] | None = None,
) -> str:
    """Build the planned image unless the engine already has it, and return its ID.

    `detail` is appended to the progress message.
    """
    if image := find_planned(docker, plan):
        return image
    report_progress(f"building {plan.tag}{detail}")
    return _build_generated(docker, plan, buildx=buildx, extra=extra, buildargs=buildargs)


def find_planned(docker: DockerClient, plan: Plan) -> str | None:
    """Return the ID of the planned image if the engine has it with matching hashes, else None."""
    attrs = inspect_image(docker, plan.tag)
    if attrs is None:
        return None
    labels = attrs["Config"].get("Labels") or {}
    return str(attrs["Id"]) if plan.labels.items() <= labels.items() else None


def inspect_image(docker: DockerClient, image: str) -> Mapping[str, Any] | None:
    try:
        return dict(docker.images.get(image).attrs)
    except ImageNotFound:
        return None


def _tag(docker: DockerClient, image: str, tag: str) -> None:
    # The last colon starts the tag, unless it belongs to a registry's host:port.
    repository, colon, version = tag.rpartition(":")
    if not colon or "/" in version:
        repository = tag
        version = "latest"
    docker.api.tag(image, repository, version)


def platform_of(image: Mapping[str, Any]) -> str:
    parts = [image["Os"], image["Architecture"], image.get("Variant") or ""]
    return "/".join(part for part in parts if part)


@contextmanager
def engine_errors(prefix: str) -> Iterator[None]:
    try:
        yield
    except APIError as exc:
        raise BuildError(f"{prefix}: {_explain(exc)}") from exc
    except (DockerException, RequestException) as exc:
        raise BuildError(
            f"{prefix}: the engine doesn't respond: {_explain(exc)}",
            hint="Check with `docker info`; DOCKER_HOST and the docker context select the engine.",
        ) from exc
    except OSError as exc:
        raise BuildError(f"{prefix}: {exc}") from exc


def _explain(exc: Exception) -> str:
    explanation = getattr(exc, "explanation", None)
    return str(explanation or exc).strip()


def write_context(
    target: IO[bytes], extra: Mapping[str, bytes], files: Iterable[tuple[str, SourceFile]]
) -> None:
    """Write `extra` and `files` as a reproducible tar archive, without real times or owners."""
    with tarfile.open(fileobj=target, mode="w") as tar:
        for name, data in sorted(extra.items()):
            info = _entry(name, tarfile.REGTYPE, executable=False)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
        for name, file in files:
            if file.kind == "file":
                info = _entry(name, tarfile.REGTYPE, executable=file.executable)
                with file.open() as content:
                    info.size = content.seek(0, os.SEEK_END)
                    content.seek(0)
                    tar.addfile(info, content)
            elif file.kind == "link":
                info = _entry(name, tarfile.SYMTYPE, executable=True)
                info.linkname = file.digest
                tar.addfile(info)
            else:
                tar.addfile(_entry(name, tarfile.DIRTYPE, executable=True))


def _entry(name: str, type: bytes, *, executable: bool) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type = type
    info.mode = 0o755 if executable else 0o644
    info.mtime = FIXED_MTIME
    return info
