"""Lists the adopted services of a swarm, and their tasks."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from funker.adoption.settings import is_adopted, read_adoptions
from funker.backends.models import DeployedFunction
from funker.backends.swarm.adopted.reader import SwarmLayout, adopted_function, describe
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.services.adoption_records import load_ownerships
from funker.backends.swarm.services.components import is_adoptable
from funker.backends.swarm.services.placement import is_down
from funker.backends.swarm.services.service_reader import networks_of
from funker.backends.swarm.services.tasks import mark_orphaned
from funker.backends.swarm.volumes import store as volume_store
from funker.backends.swarm.volumes.rule import Homes, local_mounts


class SwarmListing(NamedTuple):
    """All services of a swarm by name, whether or not they are adopted."""

    services: dict[str, Service]
    layout: SwarmLayout


def list_swarm(
    engine: Engine, previous: SwarmLayout | None = None, listed: Iterable[Service] | None = None
) -> SwarmListing:
    """List the swarm, apart from its services if these were just `listed`.

    Networks never change, so the `previous` ones are kept if they suffice.
    """
    with engine.errors():
        listed = engine.api.services() if listed is None else listed
        services = {service["Spec"]["Name"]: _without_counts(service) for service in listed}
        used = {id for service in services.values() for id in networks_of(service["Spec"])}
        networks = previous.networks if previous else {}
        if previous is None or not used <= networks.keys():
            found = engine.api.networks(filters={"scope": "swarm"})
            networks = {network["Id"]: network for network in found}
        nodes = sorted(engine.api.nodes(), key=lambda node: str(node["ID"]))
    has_volumes = any(is_adoptable(s) and local_mounts(s["Spec"]) for s in services.values())
    homes = volume_store.load(engine) if has_volumes else Homes()
    # After the services, because a write is announced before it is sent.
    return SwarmListing(services, SwarmLayout(nodes, networks, homes, load_ownerships(engine)))


def _without_counts(service: Service) -> Service:
    """They change with its tasks, which isn't a change of the service."""
    service = service.copy()
    service.pop("ServiceStatus", None)
    return service


def list_tasks(
    engine: Engine, services: Collection[Service], layout: SwarmLayout
) -> dict[str, list[Task]]:
    """Return the tasks of these services by service ID, with one request."""
    by_service: dict[str, list[Task]] = {service["ID"]: [] for service in services}
    if not services:
        return by_service
    # Unlike a filter by service, this one doesn't fail if a service has just been removed.
    prefixes = [f"{service['Spec']['Name']}." for service in services]
    with engine.errors():
        tasks = engine.api.tasks(filters={"name": prefixes})
    for task in mark_orphaned(tasks, {node["ID"] for node in layout.nodes if is_down(node)}):
        by_service.get(task["ServiceID"], []).append(task)
    return by_service


def list_adopted(engine: Engine, listing: SwarmListing) -> list[DeployedFunction]:
    """Return the adopted services, sorted by name."""
    services, layout = listing
    descriptions = [describe(service, layout) for service in services.values()]
    if not any(map(is_adopted, descriptions)):
        return []
    adoptions = read_adoptions(descriptions, layout.gateway_networks(services.values()))
    tasks = list_tasks(engine, [services[name] for name in adoptions], layout)
    return [
        adopted_function(services[name], adoption, tasks[services[name]["ID"]], layout)
        for name, adoption in sorted(adoptions.items())
    ]
