"""Changes the labels of a node. Commands and the reconciler do that concurrently."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping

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


def assign(engine: Engine, name: str, value: str, *, node_ids: Collection[str]) -> None:
    """Set a label on these nodes, and remove it from all others."""

    def without_label(labels: Mapping[str, str]) -> dict[str, str]:
        return {key: labels[key] for key in labels if key != name}

    for node in engine.api.nodes():
        current = (node["Spec"].get("Labels") or {}).get(name)
        if node["ID"] in node_ids and current != value:
            update(engine, node["ID"], lambda labels: {**labels, name: value})
        elif node["ID"] not in node_ids and current is not None:
            update(engine, node["ID"], without_label)
