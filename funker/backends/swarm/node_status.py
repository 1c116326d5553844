"""Derives the reports of `funker nodes` from Docker API objects. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from funker.backends.models import NodeReport
from funker.backends.swarm.engine.objects import Node, Service, Task
from funker.backends.swarm.node_loss import single_points_of_failure
from funker.backends.swarm.services.components import component_of, is_adopted_service
from funker.backends.swarm.services.node_images import has_image, nodes_without_image
from funker.backends.swarm.services.placement import hostname, node_state
from funker.backends.swarm.services.service_reader import container_of, is_function
from funker.backends.swarm.services.tasks import has_no_image, has_started, state_of
from funker.backends.swarm.volumes.rule import Homes

#: The global component, which runs on every node that can get the controller's image.
_GLOBAL_COMPONENT = "anchor"


def node_reports(
    nodes: Sequence[Node], services: Iterable[Service], tasks: Iterable[Task], homes: Homes
) -> list[NodeReport]:
    services = list(services)
    tasks = list(tasks)
    functions = {
        service["ID"]: service["Spec"]["Name"]
        for service in services
        if is_function(service) or is_adopted_service(service)
    }
    components = {
        service["ID"]: component_of(service) for service in services if component_of(service)
    }
    names = components | functions
    images = {service["ID"]: container_of(service)["Image"] for service in services}
    # By node and service ID, because a function may have the name of a component.
    running: defaultdict[str, Counter[str]] = defaultdict(Counter)
    missing_images: defaultdict[str, set[str]] = defaultdict(set)
    anchor_nodes = set()
    for task in sorted(tasks, key=lambda task: task.get("CreatedAt", "")):
        node_id = str(task.get("NodeID") or "")
        service_id = task["ServiceID"]
        if has_started(task):  # the image has arrived since any earlier rejection
            missing_images[node_id].discard(service_id)
        if task.get("DesiredState") == "running":
            if state_of(task) == "running":
                running[node_id][service_id] += 1
            if components.get(service_id) == _GLOBAL_COMPONENT:
                anchor_nodes.add(node_id)
        elif has_no_image(task) and service_id in names:
            missing_images[node_id].add(service_id)
    for service in filter(is_function, services):
        for node in nodes_without_image(service["Spec"]["TaskTemplate"], nodes):
            missing_images[node["ID"]].add(service["ID"])
    losses = single_points_of_failure(nodes, services, tasks, homes)
    reports = []
    for node in nodes:
        counts = running[node["ID"]]
        state = node_state(node)
        lacks = sorted(
            f"the image of {names[id]}"
            for id in missing_images[node["ID"]]
            if not (counts[id] or has_image(node, images[id]))
        )
        if state == "ready" and components and node["ID"] not in anchor_nodes:
            lacks.append("the controller's image")
        reports.append(
            NodeReport(
                name=hostname(node),
                state=state,
                role=_role(node),
                functions=dict(
                    sorted((name, counts[id]) for id, name in functions.items() if counts[id])
                ),
                controller=tuple(sorted(name for id, name in components.items() if counts[id])),
                lacks=tuple(lacks),
                takes_down=losses[node["ID"]],
                waiting=tuple(
                    f"{spec['Name']} can't start: {obstacle}"
                    for spec in (each["Spec"] for each in services if each["ID"] in functions)
                    if any(node["ID"] in record.node_ids for record in homes.records_of(spec))
                    and (obstacle := homes.obstacle(spec))
                ),
            )
        )
    return sorted(reports, key=lambda report: report.name)


def _role(node: Node) -> str:
    manager = node.get("ManagerStatus") or {}
    return "leader" if manager.get("Leader") else str(node["Spec"].get("Role") or "")
