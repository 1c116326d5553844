"""Inspects the controller of a multi-node swarm, and builds other versions of its image."""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Any

import docker

from funker.images import builder, registry


def node_addresses(manager: docker.DockerClient) -> list[str]:
    return sorted(node["Status"]["Addr"] for node in manager.api.nodes())


def tasks_of(manager: docker.DockerClient, component: str) -> list[dict[str, Any]]:
    """Return the tasks that the swarm wants a component to run."""
    return list(manager.api.tasks({"service": f"funker_{component}", "desired-state": "running"}))


def nodes_of(manager: docker.DockerClient, component: str) -> list[str]:
    """Return the host names of a component's nodes."""
    names = {node["ID"]: node["Description"]["Hostname"] for node in manager.api.nodes()}
    return sorted(names[task["NodeID"]] for task in tasks_of(manager, component))


def image_of(manager: docker.DockerClient, component: str) -> str:
    spec = manager.api.inspect_service(f"funker_{component}")["Spec"]
    return str(spec["TaskTemplate"]["ContainerSpec"]["Image"])


def other_image(manager: docker.DockerClient, address: str, *commands: str) -> str:
    """Push the router's image with a new layer to the registry at `address`, and return its name.

    `commands` run in the directory of the package `funker`.
    """
    script = " && ".join([*commands, f"echo {secrets.token_hex(8)} > version"])
    dockerfile = (
        f"FROM {image_of(manager, 'router')}\n"
        "USER root\n"
        f"RUN cd /opt/funker/funker && {script} && python3 -m compileall -qf "
        "--invalidation-mode unchecked-hash .\n"
        "USER 10001:10001\n"
    )
    identity = builder.run(manager, dockerfile=dockerfile)
    image = builder.Image(identity, identity, "funker-controller", "")
    return registry.push(image, address, docker=manager)


def write_apps(directory: Path) -> list[list[str]]:
    """Write the web app `web` and the function `add`. Returns the commands that deploy them."""
    web, add = directory / "web", directory / "add"
    web.mkdir()
    add.mkdir()
    (web / "index.html").write_text("hello\n")
    (add / "handler.py").write_text("def handle(x=1):\n    return x + 1\n")
    both = ("--public", "--replicas", "1")
    server = ("--port", "8000", "--command", "python3 -m http.server 8000")
    return [
        ["deploy", str(web), *both, *server],
        ["deploy", str(add), *both, "--isolation", "none"],
    ]
