"""Validates and completes the images of functions that have a custom Dockerfile."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from funker.images.dockerfiles.runtime_dockerfile import COMPILE, ENTRYPOINT, unprivileged_user
from funker.images.plan import LABEL_RUNTIME, Plan, join_lines
from funker.images.source.entrypoint import DEFAULT_HANDLER, Runtime
from funker.images.source.reader import Source

_ENTRYPOINT_HINT = (
    "Remove ENTRYPOINT: the runtime calls the handler, or runs the CMD. Only a program that "
    'calls funker.handle(...) needs its own, ENTRYPOINT ["/usr/bin/tini", "--", "python3", "FILE"].'
)


def finish_dockerfile(
    *,
    user: str,
    handler: str = DEFAULT_HANDLER,
    command: Sequence[str] = (),
    port: int | None = None,
    runtime: Runtime = "python",
) -> str:
    """Return the Dockerfile lines that make the image of a user's Dockerfile ready to deploy.

    The caller prepends the `FROM` line. An image whose `USER` is root gets an unprivileged user.
    """
    return join_lines(
        "USER root",
        *([] if runtime == "node" else [f"RUN {COMPILE} -q /app || true"]),
        f"USER {unprivileged_user(user)}",
        "HEALTHCHECK NONE",
        *handler_lines(handler),
        *port_lines(port),
        *command_lines(command),
    )


def custom_image_problem(
    config: Mapping[str, Any], runtime: Plan, source: Source
) -> tuple[str, str] | None:
    """Return why the image of a user's Dockerfile can't serve calls, and a hint. None if it can.

    `config` is the `Config` of the image's inspect result.
    """
    version = (config.get("Labels") or {}).get(LABEL_RUNTIME)
    if version != runtime.labels[LABEL_RUNTIME]:
        return (
            "the Dockerfile's image does not contain this version of the runtime"
            if version
            else "the Dockerfile's image does not contain the runtime",
            (
                "Begin its last stage with `ARG FUNKER_BASE` and `FROM ${FUNKER_BASE}`. For a web "
                "server, its port is enough: `--port 8000`."
            ),
        )
    entrypoint = list(config.get("Entrypoint") or [])
    if entrypoint[:2] != ENTRYPOINT[:2]:
        return (
            f"the Dockerfile's ENTRYPOINT {json.dumps(entrypoint)} hides the runtime's",
            _ENTRYPOINT_HINT,
        )
    if entrypoint != ENTRYPOINT:
        return None
    command = source.command or config.get("Cmd")
    handler = source.handler_file or (source.handler if source.runtime == "node" else "")
    if command and handler:
        return (
            f"the Dockerfile's CMD {json.dumps(command)} would be run, not {handler}",
            "Remove CMD, or run the program with --runtime exec.",
        )
    if not command and source.runtime == "exec":
        return ("the Dockerfile sets no program to run", 'Give it a CMD ["./PROGRAM"].')
    return None


def handler_lines(handler: str) -> list[str]:
    return [] if handler == DEFAULT_HANDLER else [f"ENV FUNKER_HANDLER={handler}"]


def port_lines(port: int | None) -> list[str]:
    """Return the `ENV` line for a web server. Services in stack files rely on these variables."""
    variables = f"FUNKER_SERVER_PORT={port} PORT={port} FUNKER_ISOLATION=none"
    return [] if port is None else [f"ENV {variables}"]


def command_lines(command: Sequence[str]) -> list[str]:
    return [f"CMD {json.dumps([*command])}"] if command else []
