"""Replaces a pending task that the swarm no longer tries to schedule.

If a service is written while one of its tasks waits for a node, the swarm leaves that task pending
even after the node has returned. A change of the constraints replaces it, but no task whose node
still matches. So the last constraint is repeated for a moment, which is harmless if it stays.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from funker.backends.swarm.control_plane.address import homes
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import constraints_of, is_updating
from funker.backends.swarm.services.tasks import error_of, is_wanted, state_of
from funker.backends.swarm.temporary_service import poll_tasks

log = logging.getLogger(__name__)

#: The components that need a node for each replica.
COMPONENTS = ("caddy", "gateway", "jobs", "router")
_START_TIMEOUT_S = 120.0


def find(service: Service, tasks: Sequence[Task], nodes: Sequence[Node]) -> set[str]:
    """Return the IDs of the tasks from before the last write that ignore a free node. Pure."""
    wanted = [task for task in tasks if is_wanted(task)]
    eligible = {node["ID"] for node in eligible_nodes(service["Spec"]["TaskTemplate"], nodes)}
    if is_updating(service) or eligible <= {task.get("NodeID") for task in wanted}:
        return set()
    pending = [task for task in wanted if state_of(task) == "pending" and error_of(task)]
    return {task["ID"] for task in pending if task["CreatedAt"] < service["UpdatedAt"]}


def replace(engine: Engine, service: Service) -> None:
    log.info("replacing a pending task of %s", service["Spec"]["Name"])
    running = len(homes.running_tasks(Services(engine).tasks(service)))
    usual = constraints_of(service["Spec"])
    repeated = [*usual, *usual[-1:]]
    swap_constraints(engine, service, usual, repeated)
    try:
        poll_tasks(
            engine,
            service,
            lambda tasks: len(homes.running_tasks(tasks)) > running,
            _START_TIMEOUT_S,
        )
    finally:
        swap_constraints(engine, service, repeated, usual)


def swap_constraints(engine: Engine, service: Service, old: list[str], new: list[str]) -> None:
    def swap(spec: ServiceSpec) -> ServiceSpec:
        if constraints_of(spec) == old:  # otherwise `funker up` has just changed them
            spec["TaskTemplate"]["Placement"]["Constraints"] = new
        return spec

    Services(engine).change_spec(service, swap)
