"""Lists all services of a swarm for `funker adopt`."""

from __future__ import annotations

from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePosixPath

from funker.adoption.inventory import Inventory, InventoryItem, selects_node
from funker.adoption.labels import read_labels
from funker.adoption.record import UNSEEN_START_S, AdoptionRecord
from funker.backends.swarm.adopted import container_check
from funker.backends.swarm.adopted.docker_checks import docker_check
from funker.backends.swarm.adopted.listing import list_swarm, list_tasks
from funker.backends.swarm.adopted.reader import SwarmLayout, describe
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ImageConfig, Service
from funker.backends.swarm.services import placement
from funker.backends.swarm.services.adoption_records import ADOPTIONS
from funker.backends.swarm.services.components import is_adoptable
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.references import image_config
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    labels_of,
    unix_time,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.services.tasks import state_of

#: The containers that are searched for written files at a time.
MAX_CONCURRENT_CHECKS = 4


def list_inventory(engine: Engine, inspected: Collection[str] = ()) -> Inventory:
    """Return the services, sorted by name. The `inspected` ones have their written files."""
    services, layout = list_swarm(engine)
    with engine.errors():
        findings = _check_containers(
            engine, [services[name] for name in services.keys() & inspected], layout
        )
        items = tuple(
            _item(engine, services[name], layout, findings.get(name, container_check.Findings()))
            for name in sorted(services)
        )
    return Inventory(items, frozenset(layout.gateway_networks(services.values())))


def _check_containers(
    engine: Engine, services: Collection[Service], layout: SwarmLayout
) -> dict[str, container_check.Findings]:
    """Check one container of each service that has one on the engine's own node."""
    if not services:
        return {}
    node_id = engine.api.info()["Swarm"]["NodeID"]
    tasks = list_tasks(engine, services, layout)
    records = ADOPTIONS.all(SwarmStore(engine))
    checks = {}
    for service in services:
        started = records.get(service["ID"], AdoptionRecord()).started
        for task in tasks[service["ID"]]:
            if task.get("NodeID") == node_id and state_of(task) == "running":
                status = task["Status"]
                checks[service["Spec"]["Name"]] = container_check.Check(
                    status["ContainerStatus"]["ContainerID"],
                    started.get(task["ID"], unix_time(status["Timestamp"]) + UNSEEN_START_S),
                    read_labels(labels_of(service)).disposable_paths,
                )

    with ThreadPoolExecutor(MAX_CONCURRENT_CHECKS) as threads:
        findings = threads.map(
            lambda check: container_check.run(engine.api, check), checks.values()
        )
        return dict(zip(checks, findings, strict=True))


def _item(
    engine: Engine, service: Service, layout: SwarmLayout, findings: container_check.Findings
) -> InventoryItem:
    spec = service["Spec"]
    template = spec["TaskTemplate"]
    resources = template.get("Resources") or {}
    description = describe(service, layout)
    # A plugin's service has no container.
    needs_image = is_adoptable(service) and "ContainerSpec" in template
    image = image_config(engine, spec) if needs_image else {}
    stack_networks = {
        network["Name"]
        for network in layout.networks.values()
        if (network.get("Labels") or {}).get(STACK_LABEL) == description.stack
    }
    nodes = placement.matching_nodes(template, layout.nodes)
    return InventoryItem(
        description=description,
        memory_limit=int((resources.get("Limits") or {}).get("MemoryBytes") or 0),
        memory_reservation=int((resources.get("Reservations") or {}).get("MemoryBytes") or 0),
        restart_condition=(template.get("RestartPolicy") or {}).get("Condition") or "any",
        private_networks=tuple(name for name in description.networks if name in stack_networks),
        unmounted_volumes=_unmounted_volumes(service, image),
        written_files=tuple(findings.files),
        check_error=findings.error,
        docker_check=docker_check(service, image, nodes),
        is_adoptable=is_adoptable(service),
        may_have_more_nodes=not any(map(selects_node, constraints_of(spec))),
        only_node=placement.hostname(nodes[0]) if len(nodes) == 1 else "",
    )


def _unmounted_volumes(service: Service, image: ImageConfig) -> tuple[str, ...]:
    """Return the image's volumes without a mount at or below their path.

    A mount above doesn't count: Docker still creates an anonymous volume inside it.
    """
    mounts = container_of(service).get("Mounts") or []
    targets = [PurePosixPath(mount.get("Target", "")) for mount in mounts]
    return tuple(
        path
        for path in sorted(image.get("Volumes") or ())
        if not any(target.is_relative_to(path) for target in targets)
    )
