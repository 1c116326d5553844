"""Predicts what stays unavailable for as long as a node is down. Pure.

Whatever the swarm restarts on another node, at the same address and with its data, isn't listed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from funker.backends.models import EVERYTHING
from funker.backends.swarm.engine.objects import Node, Service, Task
from funker.backends.swarm.services import components
from funker.backends.swarm.services.node_images import has_image
from funker.backends.swarm.services.placement import (
    eligible_nodes,
    matching_nodes,
    node_state,
)
from funker.backends.swarm.services.service_reader import (
    container_of,
    is_function,
)
from funker.backends.swarm.services.tasks import has_started, is_running
from funker.backends.swarm.volumes.rule import Homes, describe

#: The components that run on every node, and serve only that node.
_ON_EACH_NODE = ("anchor", "registry-door", components.CADDY_SYNC)
_COMPONENT_NAMES = {"caddy": "Caddy", "jobs": "the job service"}


def single_points_of_failure(
    nodes: Sequence[Node], services: Iterable[Service], tasks: Iterable[Task], homes: Homes
) -> dict[str, tuple[str, ...]]:
    """Return what the loss of each node would take down, by node ID."""
    if len(nodes) == 1:
        return {nodes[0]["ID"]: (EVERYTHING,)}
    tasks_by_service: defaultdict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        tasks_by_service[task["ServiceID"]].append(task)
    placed = [
        _PlacedService(service, tasks_by_service[service["ID"]], nodes)
        for service in sorted(services, key=lambda service: service["Spec"]["Name"])
    ]
    controller = {each.component: each for each in placed if each.component}
    functions = [each for each in placed if each.is_function_or_adopted]
    registry = controller.get("registry")
    losses = {}
    for node in nodes:
        node_id = node["ID"]
        losses[node_id] = (
            *(["the swarm's quorum"] if _breaks_quorum(node, nodes) else []),
            *(loss for each in controller.values() for loss in _component_losses(each, node_id)),
            *(
                loss
                for function in functions
                for loss in _function_losses(function, node_id, registry, homes)
            ),
        )
    return losses


class _PlacedService:
    """A service, with the IDs of the nodes that it runs on and may move to."""

    def __init__(self, service: Service, tasks: Sequence[Task], nodes: Sequence[Node]) -> None:
        template = service["Spec"]["TaskTemplate"]
        self.service = service
        self.name = service["Spec"]["Name"]
        self.image = container_of(service)["Image"]
        self.component = components.component_of(service)
        self.is_function_or_adopted = is_function(service) or components.is_adopted_service(service)
        up = {node["ID"] for node in nodes if node_state(node) != "down"}
        running = [task for task in tasks if is_running(task) and task.get("NodeID") in up]
        self.running_on = {task["NodeID"] for task in running}
        self.eligible = {node["ID"] for node in eligible_nodes(template, nodes)}
        #: The nodes that are known to have the image.
        self.with_image = {node["ID"] for node in nodes if has_image(node, self.image)} | {
            task["NodeID"]
            for task in running
            if task["Spec"]["ContainerSpec"]["Image"] == self.image
        }
        #: The nodes on which it runs or ran last.
        self.homes = self.running_on or _last_node(tasks)
        if not self.homes and len(matching := matching_nodes(template, nodes)) == 1:
            self.homes = {matching[0]["ID"]}

    def is_confined_to(self, node_id: str) -> bool:
        return self.eligible | self.running_on == {node_id}


def _last_node(tasks: Iterable[Task]) -> set[str]:
    started = [task for task in tasks if has_started(task)]
    newest = max(started, key=lambda task: task["CreatedAt"], default=None)
    return {newest["NodeID"]} if newest else set()


def _breaks_quorum(node: Node, nodes: Sequence[Node]) -> bool:
    managers = [each for each in nodes if each.get("ManagerStatus")]
    reachable = [
        each for each in managers if each["ManagerStatus"].get("Reachability") == "reachable"
    ]
    return node in reachable and len(reachable) - 1 <= len(managers) // 2


def _component_losses(placed: _PlacedService, node_id: str) -> Iterator[str]:
    component = placed.component
    name = _COMPONENT_NAMES.get(component, f"the {component}")
    is_only_home = placed.homes == {node_id}
    if component in _ON_EACH_NODE:
        return
    if component in ("caddy", "registry"):  # their volumes, and Caddy's address, don't move
        if is_only_home:
            yield name
    elif component == "jobs" and not components.keeps_jobs_in_database(placed.service["Spec"]):
        if is_only_home:
            yield "the job store"
    elif placed.is_confined_to(node_id):
        yield name
    elif is_only_home and components.ports(placed.service):
        yield f"{name}'s address"


def _function_losses(
    placed: _PlacedService, node_id: str, registry: _PlacedService | None, homes: Homes
) -> Iterator[str]:
    """`registry` is the built-in one. Other registries are assumed to outlive the node."""
    is_local = placed.image.startswith("sha256:")
    spec = placed.service["Spec"]
    volumes = [record for record in homes.records_of(spec) if node_id in record.node_ids]
    if placed.is_confined_to(node_id) and not (volumes and len(homes.allowed(spec)) > 1):
        yield f"the image of {placed.name}" if is_local else f"the only node for {placed.name}"
    elif registry and placed.image.startswith(f"{components.BUILTIN_REGISTRY}/"):
        copies = placed.with_image & (placed.eligible | placed.running_on)
        if copies | registry.running_on == {node_id}:
            yield f"the image of {placed.name}"
    for record in volumes:
        yield f"the {describe(record.source)} of {placed.name}"
