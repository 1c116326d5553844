"""Runs a program of the controller's image on one node, and returns what it prints."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from typing import Any

import docker.errors

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, MountSpec, Node, Service
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import container_of, stack_of
from funker.backends.swarm.temporary_service import (
    NODE_JOB_LABEL,
    NODE_JOB_NAME,
    NodeOutput,
    container_like,
    output_of_nodes,
    run_on_nodes,
)


def run(
    engine: Engine,
    reconciler: Service,
    node: Node,
    arguments: Sequence[str],
    mounts: Sequence[MountSpec],
) -> dict[str, Any]:
    """Run `python3 -m ARGUMENTS` as the reconciler's user, for its JSON. Raises `BackendError`."""
    container = _container(reconciler, arguments, mounts)
    labels = {STACK_LABEL: stack_of(reconciler), NODE_JOB_LABEL: "true"}
    output = run_on_nodes(engine, NODE_JOB_NAME, container, [node], labels=labels).get(
        node["ID"], ""
    )
    try:
        return dict(json.loads(output))
    except ValueError, TypeError:
        reason = output or "its container didn't start"
        raise BackendError(f"{NODE_JOB_NAME} has failed on {hostname(node)}: {reason}") from None


def run_for_lines(
    engine: Engine,
    reconciler: Service,
    node: Node,
    arguments: Sequence[str],
    mounts: Sequence[MountSpec],
    *,
    kind: str,
    timeout_s: float,
) -> list[str]:
    """Like `run`, but returns the lines that the program has printed within the timeout.

    Jobs of different kinds, or on different nodes, may run at the same time.
    """
    name = f"{NODE_JOB_NAME}-{kind}-{node['ID']}"
    container = _container(reconciler, arguments, mounts)
    labels = {STACK_LABEL: stack_of(reconciler), NODE_JOB_LABEL: kind}
    outputs = output_of_nodes(engine, name, container, [node], labels=labels, timeout_s=timeout_s)
    return list(outputs.get(node["ID"], NodeOutput()).lines)


def remove(engine: Engine, *, kind: str = "") -> None:
    """Remove the services that a stopped reconciler has left behind: all, or those of one kind."""
    for service in engine.api.services(
        filters={"label": f"{NODE_JOB_LABEL}={kind}" if kind else NODE_JOB_LABEL}
    ):
        with contextlib.suppress(docker.errors.NotFound):
            engine.api.remove_service(service["ID"])


def _container(
    reconciler: Service, arguments: Sequence[str], mounts: Sequence[MountSpec]
) -> ContainerSpec:
    return {
        **container_like(container_of(reconciler)),
        "Command": ["python3", "-m", *arguments],
        "Mounts": list(mounts),
    }
