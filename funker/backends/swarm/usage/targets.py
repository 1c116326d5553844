"""Finds the containers to measure, and the anchor on the node of each. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.backends.swarm.engine.objects import Node, Task
from funker.backends.swarm.services.components import COMPONENT_LABEL
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import unix_time, variables_of
from funker.backends.swarm.services.tasks import TERMINAL_STATES, addresses_of, state_of
from funker.backends.swarm.stack_versions import version_of
from funker.protocol.anchors.usage import SHORT_ID_CHARS


class Target(NamedTuple):
    """A task that has a node."""

    service: str
    task: str
    node: str
    #: The short ID. Empty until the container exists.
    container: str
    #: A Unix time at which it was running, by a manager's clock. None while it is starting.
    running_since: float | None
    #: The endpoint of its node's anchor. Empty if none runs there.
    anchor: str
    #: As in `ReplicaReading`.
    slot: str


def find_targets(
    names: Mapping[str, str], tasks: Sequence[Task], nodes: Sequence[Node]
) -> list[Target]:
    """`names` has the services to measure by ID. `tasks` are all that the swarm means to run."""
    hostnames = {node["ID"]: hostname(node) for node in nodes}
    anchors = {task["NodeID"]: endpoint for task in tasks if (endpoint := _anchor_endpoint(task))}
    return [
        Target(
            service=names[task["ServiceID"]],
            task=task["ID"],
            node=hostnames.get(node_id, node_id),
            container=_container_id(task)[:SHORT_ID_CHARS],
            running_since=unix_time(task["UpdatedAt"]) if state_of(task) == "running" else None,
            anchor=anchors.get(node_id, ""),
            slot=f"{task.get('Slot') or node_id}/{version_of({'TaskTemplate': task['Spec']})}",
        )
        for task in tasks
        if task.get("ServiceID") in names
        and (node_id := task.get("NodeID"))
        and state_of(task) not in TERMINAL_STATES
    ]


def _container_id(task: Task) -> str:
    return (task["Status"].get("ContainerStatus") or {}).get("ContainerID", "")


def _anchor_endpoint(task: Task) -> str:
    """Return "" unless the task is a running anchor."""
    labels = (task["Spec"].get("ContainerSpec") or {}).get("Labels") or {}
    if labels.get(COMPONENT_LABEL) != "anchor" or state_of(task) != "running":
        return ""
    port = variables_of({"TaskTemplate": task["Spec"]}).get("FUNKER_LISTEN", "").rpartition(":")[2]
    return next((f"tcp://{address}:{port}" for address in addresses_of(task, [NETWORK])), "")
