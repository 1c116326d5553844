"""Waits until nodes have deleted the containers that keep volumes in use.

A manager forgets a task before its node deletes the container, so each node has to be asked.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterable, Iterator

from funker.backends.errors import Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.components import GUARD_LABEL
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import labels_of
from funker.backends.swarm.services.tasks import POLL_INTERVAL_S
from funker.backends.swarm.volumes import guard
from funker.backends.swarm.volumes.keeper import Keeper, needs_keeper
from funker.backends.swarm.volumes.rule import local_mounts
from funker.backends.swarm.volumes.survey import ContainerFilters, Survey
from funker.progress_log import report_warning

_TIMEOUT_S = 30.0


@contextlib.contextmanager
def releasing_volumes(engine: Engine, service: Service) -> Iterator[None]:
    """After the block has removed the service, release the volumes that no other service mounts."""
    if not needs_keeper(service["Spec"]):
        yield
        return
    volumes = _volumes_of(service)
    guards = [each for each in guard.services(engine) if _volumes_of(each) & volumes]
    node_ids = {labels_of(each)[GUARD_LABEL] for each in guards}
    with engine.errors(), contextlib.suppress(Removed):
        node_ids |= {task.get("NodeID", "") for task in Services(engine).tasks(service)}
    yield
    Keeper(engine, local_mounts(service["Spec"])).settle()
    with engine.errors():
        if templates := sorted(filter(guard.is_template, volumes)):
            filters = {"label": [f"com.docker.swarm.service.id={service['ID']}"]}
            _wait(engine, Survey(engine), node_ids, filters, ", ".join(templates))
        users = (each for each in engine.api.services() if GUARD_LABEL not in labels_of(each))
        if unused := sorted(volumes.difference(templates, *map(_volumes_of, users))):
            filters = {"volume": unused, "label": ["com.docker.swarm.task.id"]}
            _wait(engine, Survey(engine), node_ids, filters, ", ".join(unused))


def remove_guards(engine: Engine, reconciler: Service | None, before: Iterable[Service]) -> None:
    """Release all volumes, after the controller with this reconciler has been removed.

    `before` has the services from before that. The reconciler removes the guards itself if it
    outlives the anchor.
    """
    labels = map(labels_of, (*before, *guard.services(engine)))
    node_ids = {each[GUARD_LABEL] for each in labels if GUARD_LABEL in each}
    Keeper(engine).release()
    survey = Survey(engine, reconciler=reconciler)
    _wait(engine, survey, node_ids, {"network": [guard.NAME]}, "its volumes")


def _volumes_of(service: Service) -> set[str]:
    mounts = local_mounts(service["Spec"])
    return {source for source, mount in mounts.items() if mount.get("Type") != "bind"}


def _wait(
    engine: Engine, survey: Survey, node_ids: Collection[str], filters: ContainerFilters, what: str
) -> None:
    """Wait until the nodes have no such container, and name those for which that is unknown."""
    api = engine.api
    own_id = api.info()["Swarm"]["NodeID"]
    nodes = [node for node in api.nodes() if node["ID"] in node_ids]
    confirmed = survey.wait_for_removal([node for node in nodes if node["ID"] != own_id], filters)
    if own_id in node_ids and _wait_on_own_node(engine, filters):
        confirmed.add(own_id)
    for name in sorted(hostname(node) for node in nodes if node["ID"] not in confirmed):
        # No error: the removal is done, and must also be possible while a node is away.
        report_warning(
            f"{name} hasn't confirmed that it has released {what}, so `docker volume rm` may "
            "fail there. Check the node with `funker nodes`"
        )


def _wait_on_own_node(engine: Engine, filters: ContainerFilters) -> bool:
    deadline = time.monotonic() + _TIMEOUT_S
    while engine.api.containers(all=True, filters=filters):
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_INTERVAL_S)
    return True
