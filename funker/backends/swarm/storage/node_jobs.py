"""Runs a program of the controller's image on one node, and returns the JSON that it prints."""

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
from funker.backends.swarm.services.temporary_service import container_like, run_on_nodes

#: The name of the temporary service.
NAME = "funker-storage"
#: Marks the temporary service, and those of the prefetcher.
LABEL = "funker.storage-job"


def run(
    engine: Engine,
    reconciler: Service,
    node: Node,
    arguments: Sequence[str],
    mounts: Sequence[MountSpec],
) -> dict[str, Any]:
    """Run `python3 -m ARGUMENTS` as the reconciler's user. Raises `BackendError`."""
    container: ContainerSpec = {
        **container_like(container_of(reconciler)),
        "Command": ["python3", "-m", *arguments],
        "Mounts": list(mounts),
    }
    labels = {STACK_LABEL: stack_of(reconciler), LABEL: "true"}
    output = run_on_nodes(engine, NAME, container, [node], labels=labels).get(node["ID"], "")
    try:
        return dict(json.loads(output))
    except (ValueError, TypeError):
        reason = output or "its container didn't start"
        raise BackendError(f"{NAME} has failed on {hostname(node)}: {reason}") from None


def remove(engine: Engine) -> None:
    """Remove the services that a stopped reconciler has left behind."""
    for service in engine.api.services(filters={"label": LABEL}):
        with contextlib.suppress(docker.errors.NotFound):
            engine.api.remove_service(service["ID"])
