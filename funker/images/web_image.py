"""Turns the image of a web server or a background worker into a function by adding the runtime.

Such an image may lack Python and a shell, or use a different C library (Alpine), so the runtime is
added with a self-contained Python (see `dockerfiles.relocatable_python`). The runtime then starts
the image's command. OpenFaaS images are handled the same way, because they run `of-watchdog`, an
HTTP server.

The original ENTRYPOINT follows the runtime in the new ENTRYPOINT, and CMD stays as it is. So a
container's arguments, such as `command:` in a stack file, replace only the original CMD.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from docker import DockerClient

from funker import __version__
from funker.images.builder import (
    Image,
    base_image,
    engine_errors,
    ensure_planned,
    ensure_runtime,
    find_planned,
    inspect_image,
    platform_of,
)
from funker.images.buildx import Buildx
from funker.images.dockerfiles import await_ready, relocatable_python, replica_user
from funker.images.dockerfiles.custom_dockerfile import port_lines
from funker.images.dockerfiles.runtime_dockerfile import (
    RELOCATABLE_DIR,
    RELOCATABLE_ENTRYPOINT,
    RELOCATABLE_PYTHON,
    RELOCATABLE_TINI,
    UID,
    plan_runtime,
    unprivileged_user,
)
from funker.images.errors import BuildError
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.images.linked_copy import can_link
from funker.images.plan import (
    LABEL_BASE,
    LABEL_RUNTIME,
    LABEL_SOURCE,
    TAG_DIGITS,
    Plan,
    digest,
    has_runtime,
    tag_of,
)
from funker.images.runtime import SECRET_SUPPORT, VERSION_VARIABLE, runtime_files, runtime_version
from funker.progress_log import report_warning
from funker.protocol.messages import REPLICA_PORT
from funker.spec.parse.values import is_port
from funker.spec.web_defaults import is_root

#: The executable that identifies an OpenFaaS image.
WATCHDOG = "fwatchdog"
#: The port on which the OpenFaaS watchdog listens.
WATCHDOG_PORT = 8080

#: The image labels with the server's port, and with its startup hints.
_LABEL_PORT = "funker.server.port"
_LABEL_HINTS = "funker.server.hints"
_TCP_PORT = re.compile(r"(\d+)(?:/tcp)?")

#: Modules that are copied into images and run there as scripts, by file name.
_SCRIPTS = {
    Path(str(module.__file__)).name: module
    for module in (relocatable_python, replica_user, await_ready)
}


def worker_lines(config: Mapping[str, Any], name: str) -> list[str]:
    """Like `server_lines`, for a worker. Raises `BuildError` for an unfit runtime image."""
    if not has_runtime(config):
        return ["ENV FUNKER_WORKER=True FUNKER_ISOLATION=none"]
    has_port = any(entry.startswith("FUNKER_SERVER_PORT=") for entry in config.get("Env") or [])
    if has_port or not (config.get("Cmd") or has_relocatable_runtime(config)):
        raise BuildError(
            f"the image of {name} was built for a {'web app' if has_port else 'handler'}",
            hint="Deploy the worker from its source, with `--worker` and `--command`.",
        )
    return []


def server_lines(config: Mapping[str, Any], port: int | None) -> list[str]:
    """Return the Dockerfile lines that set the server's port, or [] if no runtime is to be added.

    `config` is the image's configuration, and `port` is the value of `--port`.
    """
    if has_runtime(config):
        return []
    is_watchdog = any(word.rpartition("/")[2] == WATCHDOG for word in command_of(config))
    return port_lines(port) or ([f"ENV FUNKER_SERVER_PORT={WATCHDOG_PORT}"] if is_watchdog else [])


def exposed_ports(config: Mapping[str, Any]) -> list[int]:
    """Return an image's exposed TCP ports, sorted."""
    matches = map(_TCP_PORT.fullmatch, config.get("ExposedPorts") or {})
    return sorted({int(match[1]) for match in matches if match and is_port(match[1])})


def implied_port(config: Mapping[str, Any]) -> int | None:
    """Return the only exposed TCP port of an image that can't serve calls without `--port`.

    An image without our runtime may have one of its own. Then it names Funker in its command,
    variables or labels, or exposes the port of replicas.
    """
    exposed = exposed_ports(config)
    names = [variable.partition("=")[0] for variable in config.get("Env") or []]
    words = [*command_of(config), *names, *(config.get("Labels") or {})]
    may_have_runtime = REPLICA_PORT in exposed or any("funker" in word.lower() for word in words)
    is_watchdog = bool(server_lines(config, None))
    return None if may_have_runtime or is_watchdog or len(exposed) != 1 else exposed[0]


def startup_options(config: Mapping[str, Any], port: int | None) -> tuple[str, ...]:
    """Return the options to suggest if the image's replicas fail to start."""
    if has_runtime(config):
        return ()
    exposed = exposed_ports(config)
    if port is None:
        return tuple(f"--port {exposed_port}" for exposed_port in exposed) or ("--port PORT",)
    port_options = [] if port in exposed else [f"--port {exposed_port}" for exposed_port in exposed]
    return (*_user_options(config), *port_options)


def _user_options(config: Mapping[str, Any]) -> tuple[str, ...]:
    return ("--user root",) if is_root(config.get("User") or "") else ()


def command_of(config: Mapping[str, Any]) -> list[str]:
    return [*server_entrypoint(config), *(config.get("Cmd") or [])]


def has_relocatable_runtime(config: Mapping[str, Any]) -> bool:
    """Whether an image with this configuration starts the runtime that `build` adds."""
    entrypoint = config.get("Entrypoint") or []
    return entrypoint[: len(RELOCATABLE_ENTRYPOINT)] == RELOCATABLE_ENTRYPOINT


def server_entrypoint(config: Mapping[str, Any]) -> list[str]:
    """Return an image's ENTRYPOINT without the runtime.

    It is empty for images built up to release 0.2.0-4, which have the server's whole command in
    CMD.
    """
    entrypoint = [*(config.get("Entrypoint") or [])]
    if has_relocatable_runtime(config):
        return entrypoint[len(RELOCATABLE_ENTRYPOINT) :]
    if has_runtime(config) and entrypoint and entrypoint[0].startswith(f"{RELOCATABLE_DIR}/"):
        return []  # a runtime with an earlier layout
    return [] if entrypoint == [""] else entrypoint  # Docker ignores [""]


def has_health_check(config: Mapping[str, Any]) -> bool:
    """Whether an image's configuration, or a service's container spec, has a health check."""
    return ((config.get("Healthcheck") or {}).get("Test") or ["NONE"]) != ["NONE"]


def build(
    image: Mapping[str, Any],
    name: str,
    port: int | None,
    *,
    is_background_worker: bool = False,
    docker: DockerClient,
    base: str | None = None,
    buildx: Buildx | None = None,
    command: Sequence[str] = (),
    source_hash: str = "",
) -> Image | None:
    """Build the image of function `name` from a web server's image, unless it already exists.

    `image` is the inspect result of the original image, and `command` replaces its CMD. `base`
    provides the runtime's Python. A `source_hash` names the image instead of the original's ID, and
    must cover `recipe_hash`. Returns None if the original needs no runtime. Raises `BaseImageError`
    or `BuildError`.
    """
    config = image["Config"] | ({"Cmd": [*command]} if command else {})
    lines = worker_lines(config, name) if is_background_worker else server_lines(config, port)
    if not lines:
        return None
    if not command_of(config):
        raise BuildError(
            f"the image of {name} has no CMD or ENTRYPOINT",
            hint="Its Dockerfile needs a CMD that starts the server or the worker.",
        )
    image = {**image, "Config": config}
    hints = _user_options(config) if is_background_worker else startup_options(config, port)
    if source_hash:  # for `with_server_labels`
        lines.append(f'LABEL {_LABEL_PORT}={port or 0} {_LABEL_HINTS}="{",".join(hints)}"')
    built = _with_runtime(
        image, name, lines, docker=docker, base=base, buildx=buildx, source_hash=source_hash
    )
    return replace(built, startup_hints=hints, port=port)


def with_server_labels(image: Image, attrs: Mapping[str, Any]) -> Image:
    """Add the port and the hints that `build` has stored in an image with a `source_hash`."""
    labels = attrs["Config"]["Labels"]
    hints = tuple(filter(None, labels[_LABEL_HINTS].split(",")))
    port = int(labels[_LABEL_PORT]) or None
    return replace(image, platform=platform_of(attrs), startup_hints=hints, port=port)


def recipe_hash() -> str:
    """Return a hash of what `build` adds to an image, besides the runtime image."""
    scripts = {name: content.decode() for name, content in _scripts().items()}
    return digest([__version__, RELOCATABLE_ENTRYPOINT, scripts])


def _scripts() -> dict[str, bytes]:
    return {name: Path(str(module.__file__)).read_bytes() for name, module in _SCRIPTS.items()}


def renew(
    image: Mapping[str, Any], name: str, *, docker: DockerClient, buildx: Buildx | None = None
) -> Image:
    """Upgrade the runtime in an image made by `build`. Raises `BaseImageError` or `BuildError`."""
    base = image["Config"]["Labels"][LABEL_BASE]
    return _with_runtime(
        image,
        name,
        [],
        docker=docker,
        base=base if inspect_image(docker, base) else None,
        buildx=buildx,
    )


def _with_runtime(
    image: Mapping[str, Any],
    name: str,
    lines: Sequence[str],
    *,
    docker: DockerClient,
    base: str | None,
    buildx: Buildx | None,
    source_hash: str = "",
) -> Image:
    base = base or DEFAULT_BASE
    with engine_errors(f"can't add the runtime to the image of {name}"):
        base_attrs = base_image(docker, base)
        if image["Architecture"] != base_attrs["Architecture"]:
            raise BuildError(
                f"the image of {name} is for {image['Architecture']}, and {base} for "
                f"{base_attrs['Architecture']}",
                hint="Give another --base.",
            )
        files = runtime_files()
        scripts = _scripts()
        runtime = plan_runtime(
            base_id=str(base_attrs["Id"]),
            platform=platform_of(base_attrs),
            runtime=files,
            language="python",
        )
        directory = plan_directory(runtime, scripts)
        variables = f"ENV {SECRET_SUPPORT} {VERSION_VARIABLE}={runtime_version(files)}"
        plan = plan_image(name, image, directory, [variables, *lines])
        if source_hash:
            labels = {**plan.labels, LABEL_SOURCE: source_hash}
            plan = replace(plan, tag=tag_of(name, source_hash), labels=labels)
        is_built = find_planned(docker, plan)
        if not is_built and has_health_check(image["Config"]):
            report_warning(
                "the image's HEALTHCHECK is dropped, because the runtime probes the server. Use "
                "--health-path and --health-interval, or FUNKER_HEALTH_PATH and "
                "FUNKER_HEALTH_INTERVAL in a stack file"
            )
        if not (is_built or find_planned(docker, directory)):
            ensure_runtime(docker, runtime, files, base, buildx=buildx)
            detail = ", the runtime for web server images"
            ensure_planned(docker, directory, buildx=buildx, detail=detail, extra=scripts)
        if not is_built and buildx and can_link(image, docker=docker):
            plan = replace(plan, dockerfile=plan.dockerfile.replace("\nCOPY ", "\nCOPY --link ", 1))
        image_id = ensure_planned(docker, plan, buildx=buildx)
    return Image(image_id, plan.tag, name, platform_of(image))


def plan_directory(runtime: Plan, scripts: Mapping[str, bytes]) -> Plan:
    """Plan an intermediate image that has the runtime in a self-contained directory."""
    dockerfile = (
        f"FROM {runtime.tag}\n"
        "USER root\n"
        f"COPY {' '.join(sorted(scripts))} /tmp/\n"
        f"RUN python3 /tmp/relocatable_python.py {RELOCATABLE_DIR} "
        f"&& cp /tmp/*_*.py {RELOCATABLE_DIR}/ && "
        f'cp "$(command -v tini)" {RELOCATABLE_DIR}/bin/ && '
        f"{' '.join(RELOCATABLE_TINI)} --version\n"
    )
    contents = [scripts[name].decode() for name in sorted(scripts)]
    version = digest([dockerfile, runtime.labels[LABEL_RUNTIME], contents])
    return Plan(
        tag=f"funker/relocatable:{version[:TAG_DIGITS]}",
        dockerfile=dockerfile,
        labels={**runtime.labels, LABEL_SOURCE: version},
    )


def plan_image(
    name: str, image: Mapping[str, Any], directory: Plan, extra_lines: Sequence[str]
) -> Plan:
    """Plan the function's image.

    `image` is the inspect result of the original image. `extra_lines` are added to the Dockerfile.
    """
    config = image["Config"]
    user = config.get("User") or ""
    signal = config.get("StopSignal") or "SIGTERM"
    lines = [
        f"FROM {image['Id']}",
        f"COPY --from={directory.tag} {RELOCATABLE_DIR} {RELOCATABLE_DIR}",
        *extra_lines,
    ]
    if signal != "SIGTERM":
        lines.append(f"ENV FUNKER_STOP_SIGNAL={signal}")
    if is_root(user):
        lines.append(
            "RUN "
            f"{json.dumps([*RELOCATABLE_PYTHON, f'{RELOCATABLE_DIR}/replica_user.py', str(UID)])}"
        )
    lines += [
        f"USER {unprivileged_user(user)}",
        # The runtime drains on SIGTERM, and only then sends the server its own stop signal.
        "STOPSIGNAL SIGTERM",
        "HEALTHCHECK NONE",
        f"ENTRYPOINT {json.dumps([*RELOCATABLE_ENTRYPOINT, *server_entrypoint(config)])}",
        f"CMD {json.dumps(config.get('Cmd') or [])}",
    ]
    dockerfile = "\n".join(lines) + "\n"
    source = digest([dockerfile, directory.labels[LABEL_SOURCE]])
    return Plan(
        tag=tag_of(name, source),
        dockerfile=dockerfile,
        labels={**directory.labels, LABEL_SOURCE: source},
    )
