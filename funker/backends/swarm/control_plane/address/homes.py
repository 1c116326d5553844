"""Decides on the home nodes of the gateway and Caddy: those whose addresses clients know. Pure.

Node labels record the homes, so they outlive the services, and end with `docker node rm`. A node
stays a home while it is unavailable. Caddy runs only at home, where its certificates are. A gateway
fails over to another node, and returns.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from funker.backends.swarm.control_plane import node_affinity
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services import components
from funker.backends.swarm.services.placement import eligible_nodes, matching_nodes
from funker.backends.swarm.services.service_reader import constraints_of, desired_replicas
from funker.backends.swarm.services.tasks import is_running


class Label(NamedTuple):
    name: str
    value: str = "true"

    @property
    def constraint(self) -> str:
        return f"node.labels.{self.name}=={self.value}"

    def nodes(self, nodes: Sequence[Node]) -> list[Node]:
        """Return the nodes that have this label."""
        return matching_nodes({"Placement": {"Constraints": [self.constraint]}}, nodes)


_FORMAT_VERSION = 1
_PREFIX = f"funker.address.v{_FORMAT_VERSION}"
COMPONENTS = ("gateway", "caddy")
#: Its value is the published port, because another port is another address.
GATEWAY = Label(f"{_PREFIX}.gateway")
SINGLE_CADDY = Label(f"{_PREFIX}.caddy")
#: The nodes of `--https-nodes`. Only `funker up` chooses them.
HTTPS_NODE = Label(f"{_PREFIX}.https")

MOVE_CADDY = "`FUNKER_CADDY_PLACEMENT=node.hostname==NODE funker up`"


def label_of(service: Service) -> Label:
    if components.component_of(service) == "gateway":
        return Label(GATEWAY.name, str(components.published_port(service)))
    is_shared = HTTPS_NODE.constraint in constraints_of(service["Spec"])
    return HTTPS_NODE if is_shared else SINGLE_CADDY


def allowed_nodes(spec: ServiceSpec, nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes that may become a home, available or not."""
    ignored = (HTTPS_NODE.constraint, *map(node_affinity.constraint, COMPONENTS))
    constraints = [text for text in constraints_of(spec) if text not in ignored]
    return matching_nodes({"Placement": {"Constraints": constraints}}, nodes)


def running_tasks(tasks: Sequence[Task]) -> dict[str, Task]:
    """Return the running tasks by node ID."""
    return {task["NodeID"]: task for task in tasks if is_running(task)}


def choose(service: Service, running_on: Collection[str], nodes: Sequence[Node]) -> list[Node]:
    """Return up to one home for each replica: the recorded ones first, then where replicas run."""
    if not components.ports(service):
        return []
    allowed = allowed_nodes(service["Spec"], nodes)
    recorded = sorted(
        label_of(service).nodes(allowed), key=lambda node: node["ID"] not in running_on
    )
    new = [node for node in allowed if node["ID"] in running_on and node not in recorded]
    return [*recorded, *new][: desired_replicas(service["Spec"]) or 1]


def for_new_gateway(
    spec: ServiceSpec, nodes: Sequence[Node], port_conflicts: Collection[str]
) -> list[str]:
    """Return the IDs of the available homes, if there is one for each replica."""
    available = eligible_nodes(spec["TaskTemplate"], label_of({"Spec": spec}).nodes(nodes))
    node_ids = [node["ID"] for node in available if node["ID"] not in port_conflicts]
    return node_ids if len(node_ids) >= (desired_replicas(spec) or 1) else []


def pinned_constraints(caddy: ServiceSpec, home: Node, nodes: Sequence[Node]) -> list[str]:
    """Return Caddy's constraints, with one for `home` if the swarm could choose another node."""
    constraints = constraints_of(caddy)
    allowed = allowed_nodes(caddy, nodes)
    if home in allowed and len(allowed) > 1:
        constraints.insert(-1, f"node.id=={home['ID']}")  # the last is FUNKER_CADDY_PLACEMENT
    return constraints
