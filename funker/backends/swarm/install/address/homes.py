"""Decides on the home nodes of the gateway and Caddy: those whose addresses clients know. Pure.

A node stays a home while it is unavailable. Caddy's homes are those of its volume, and it runs only
there. A gateway fails over to another node, and returns. A node label records its home, so that
outlives the service, and ends with `docker node rm`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.install import node_affinity
from funker.backends.swarm.services import components
from funker.backends.swarm.services.placement import eligible_nodes, matching_nodes
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    desired_replicas,
    variables_of,
)
from funker.backends.swarm.services.tasks import is_running
from funker.backends.swarm.volumes.record import COMPONENT_LABELS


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
HTTPS_NODE = Label(*COMPONENT_LABELS["caddy"])

MOVE_CADDY = "`funker volume move funker_caddy NODE`"
#: For a node that is lost. Caddy then orders its certificates again.
REPLACE_CADDY = "`funker volume home funker_caddy NODE --empty --force`"


def label_of(service: Service) -> Label:
    if components.component_of(service) == "gateway":
        return Label(GATEWAY.name, str(components.published_port(service)))
    return HTTPS_NODE


def shares_certificates(caddy: ServiceSpec) -> bool:
    """Whether the spec is that of compose.https-nodes.yaml."""
    return "SEVERAL_NODES_CADDYFILE" in variables_of(caddy)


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
