"""Records the homes of the controller's volumes, which have none up to release 0.4.0.

Until then, the saved settings name the job store's node, labels name Caddy's, and the registry's
service is pinned to its node.
"""

from __future__ import annotations

from funker.backends.swarm.backup.volumes import volume_name
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.install import component_homes, saved_settings
from funker.backends.swarm.install.address.homes import Label
from funker.backends.swarm.services import components, node_labels
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.tasks import has_started
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.record import COMPONENT_LABELS, Home
from funker.backends.swarm.volumes.rule import Homes, home_on

_SINGLE_CADDY = Label("funker.address.v1.caddy")
_JOBS_FIELD = "jobs"


def record_homes(engine: Engine) -> None:
    known, services = store.load(engine), components.services_by_component(engine)
    for component in COMPONENT_LABELS:
        service = services.get(component)
        source = component_homes.source_of(service["Spec"]) if service else volume_name(component)
        if not known.record(source) and (homes := _homes(engine, component, service, known)):
            component_homes.record(engine, component, source, homes)


def remove_old_places(engine: Engine) -> None:
    node_labels.assign(engine, *_SINGLE_CADDY, node_ids=())
    if saved_settings.load(engine).get(_JOBS_FIELD):
        saved_settings.save(engine, {_JOBS_FIELD: None})


def _homes(engine: Engine, component: str, service: Service | None, known: Homes) -> list[Home]:
    nodes = component_homes.labelled(component, known.nodes)
    if component == "caddy":
        nodes = nodes or _SINGLE_CADDY.nodes(known.nodes)
    elif component == "jobs":
        # With PostgreSQL, all nodes have the label.
        is_in_database = service and components.keeps_jobs_in_database(service["Spec"])
        if len(nodes) != 1 or is_in_database:
            if saved := saved_settings.load(engine).get(_JOBS_FIELD):
                return [Home(node_id=saved["node"], hostname=saved["hostname"])]
            if is_in_database:
                return []
            nodes = []
    if service and not nodes:
        started = filter(has_started, Services(engine).tasks(service))
        latest = sorted(started, key=lambda task: task["CreatedAt"])[-1:]
        nodes = known.allowed(service["Spec"])
        if len(nodes) != 1:
            nodes = [node for node in nodes for task in latest if node["ID"] == task["NodeID"]]
    return [*map(home_on, nodes)]
