"""Changes the labels of a node. Commands and the reconciler do that concurrently."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping

import docker.errors

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.version_conflicts import retry_on_conflict


def update(
    engine: Engine, node_id: str, change: Callable[[Mapping[str, str]], Mapping[str, str]]
) -> None:
    """Apply `change` to the node's latest labels. Ignores a node that has left the swarm."""

    def read_and_write() -> None:
        node = engine.api.inspect_node(node_id)
        current = node["Spec"].get("Labels") or {}
        if (labels := change(current)) != current:
            spec = {**node["Spec"], "Labels": labels}
            engine.api.update_node(node_id, node["Version"]["Index"], spec)

    with contextlib.suppress(docker.errors.NotFound):
        retry_on_conflict(read_and_write)
