"""Pins a component to its current nodes while the swarm replaces its containers.

The old container still holds its host port when the new one is scheduled, so the swarm prefers
another node. That would invalidate the address in DNS records and key files. So the stack files
give such components the constraint `node.labels.funker.avoid.COMPONENT!=true`, and all other nodes
get that label for the duration of the update.

A temporary constraint wouldn't work: once it is removed, the tasks' placement differs from the
service's, and the swarm then ignores changes of ports.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Sequence

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, ServiceSpec, Task
from funker.backends.swarm.services import node_labels
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.tasks import state_of

#: Components whose address is known to clients.
COMPONENTS = ("router", "gateway", "caddy")

#: Followed by a component's name, the node label that keeps the component off that node.
_LABEL_PREFIX = "funker.avoid."


def constraint(component: str) -> str:
    return f"node.labels.{_LABEL_PREFIX}{component}!=true"


def choose(
    spec: ServiceSpec,
    tasks: Sequence[Task],
    nodes: Sequence[Node],
    port_conflicts: Collection[str],
) -> set[str]:
    """Return the IDs of the nodes for the replicas of `spec`, or none to let the swarm choose.

    Pure. Replicas stay on their node, unless the spec excludes it or it is in `port_conflicts`
    (another program uses the port there). Each additional replica gets one more node.
    """
    eligible = [
        node["ID"]
        for node in eligible_nodes(spec["TaskTemplate"], nodes)
        if node["ID"] not in port_conflicts
    ]
    staying = [
        str(task["NodeID"])
        for task in tasks
        if state_of(task) == task.get("DesiredState") == "running" and task["NodeID"] in eligible
    ]
    if not staying:
        return set()
    missing = max(0, (desired_replicas(spec) or 0) - len(staying))
    others = [node for node in eligible if node not in staying]
    return {*staying, *others[:missing]}


@contextlib.contextmanager
def applied(engine: Engine, component: str, node_ids: Collection[str]) -> Iterator[None]:
    """Within the block, only schedule the component on `node_ids`, or anywhere if that is empty."""
    try:
        restrict(engine, component, node_ids)
        yield
    finally:
        restrict(engine, component, ())


def restrict(engine: Engine, component: str, node_ids: Collection[str]) -> None:
    """Keep the component off all nodes but `node_ids`, or off none if that is empty."""
    others = [node["ID"] for node in engine.api.nodes() if node_ids and node["ID"] not in node_ids]
    node_labels.assign(engine, f"{_LABEL_PREFIX}{component}", "true", node_ids=others)


def clear(engine: Engine) -> None:
    """Remove all affinity labels, including those that a killed `funker up` has left behind."""
    for component in COMPONENTS:
        restrict(engine, component, ())
