"""Upgrades the runtime in a function's image when the source isn't available.

The old image is used as the base image. Repeated upgrades start from the same original image, so
that layers don't accumulate.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from docker import DockerClient
from docker.errors import DockerException
from requests.exceptions import RequestException

from funker.images import web_image
from funker.images.builder import Image, engine_errors, ensure_planned, inspect_image, platform_of
from funker.images.buildx import Buildx
from funker.images.dockerfiles.custom_dockerfile import finish_dockerfile
from funker.images.dockerfiles.runtime_dockerfile import ENTRYPOINT, RELOCATABLE_DIR, plan_runtime
from funker.images.errors import BaseImageError, BuildError
from funker.images.plan import LABEL_BASE, LABEL_RUNTIME, TAG_DIGITS, Plan, repository
from funker.images.runtime import runtime_files, runtime_version, version_in_image
from funker.progress_log import report_progress


def renew(
    reference: str, *, name: str, docker: DockerClient, buildx: Buildx | None = None
) -> Image | None:
    """Return the image of function `name` with the current runtime, or None if already current.

    Raises `BaseImageError` if the image is missing, or `BuildError`.
    """
    with engine_errors(f"can't renew the image of {name}"):
        attrs = _inspect_or_pull(docker, reference, name)
        files = runtime_files()
        if version_in_image(attrs) == runtime_version(files):
            return None
        if (attrs["Config"].get("Entrypoint") or [""])[0].startswith(f"{RELOCATABLE_DIR}/"):
            return web_image.renew(attrs, name, docker=docker, buildx=buildx)
        plan = plan_renewed(name, _original_image(docker, name, attrs), files)
        context_files = {f"runtime/{path}": data for path, data in files.items()}
        detail = f": {name} with the current runtime"
        image = ensure_planned(docker, plan, buildx=buildx, detail=detail, extra=context_files)
    return Image(image, plan.tag, name, platform_of(attrs))


def plan_renewed(name: str, image: Mapping[str, Any], files: Mapping[str, bytes]) -> Plan:
    """Plan an image with `files` as its runtime. `image` is the old image's inspect result.

    Raises `BuildError` if the image isn't a function image, or has the relocatable Python.
    """
    config = image["Config"]
    entrypoint = [*(config.get("Entrypoint") or [])]
    if LABEL_RUNTIME not in _labels(image) or entrypoint[:2] != ENTRYPOINT[:2]:
        raise BuildError(
            f"the image of {name} contains no runtime to renew",
            hint=f"Deploy the function again: `funker deploy PATH {name}`, or with --image.",
        )
    # Up to release 0.1.0-1, JavaScript functions had a separate replica program.
    is_node = entrypoint[2:3] == ["node"] or any(
        variable.startswith("FUNKER_JAVASCRIPT=") for variable in config.get("Env") or []
    )
    runtime = plan_runtime(
        base_id=str(image["Id"]),
        platform=platform_of(image),
        runtime=files,
        language="node" if is_node else "python",
    )
    dockerfile = runtime.dockerfile + finish_dockerfile(
        user=config.get("User") or "",
        command=config.get("Cmd") or (),
        runtime="node" if is_node else "python",
    )
    has_custom_entrypoint = entrypoint[2:3] == ["python3"] and entrypoint[3:] != [
        "-m",
        "funker_runtime",
    ]
    if has_custom_entrypoint:  # a program that calls funker.handle
        dockerfile += f"ENTRYPOINT {json.dumps(entrypoint)}\n"
    return Plan(tag=_tag(name, runtime.labels), dockerfile=dockerfile, labels=runtime.labels)


def _tag(name: str, labels: Mapping[str, str]) -> str:
    return f"{repository(name)}:renewed-{labels.get(LABEL_RUNTIME, '')[:TAG_DIGITS]}"


def _original_image(docker: DockerClient, name: str, image: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the original of an upgraded image if the engine still has it, else the image itself.

    Compares tags, because a user's image built on top of an upgraded one inherits its labels.
    """
    if _tag(name, _labels(image)) not in (image.get("RepoTags") or []):
        return image
    return inspect_image(docker, _labels(image)[LABEL_BASE]) or image


def _inspect_or_pull(docker: DockerClient, reference: str, name: str) -> Mapping[str, Any]:
    attrs = inspect_image(docker, reference)
    reason = "another node may have it"
    if attrs is None and "@" in reference:
        report_progress(f"pulling {reference}")
        try:
            docker.images.pull(reference)
        except (DockerException, RequestException) as error:
            reason = str(getattr(error, "explanation", "") or error)
        attrs = inspect_image(docker, reference)
    if attrs is None:
        raise BaseImageError(
            f"the engine doesn't have the image of {name}, {reference}: {reason}",
            hint=f"Run this command where the image is, or deploy {name} from its source.",
        )
    return attrs


def _labels(image: Mapping[str, Any]) -> Mapping[str, str]:
    return image["Config"].get("Labels") or {}
