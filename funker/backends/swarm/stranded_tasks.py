"""Replaces a pending task that the swarm no longer tries to schedule.

If a service is written while one of its tasks waits for a node, the swarm leaves that task pending
even after the node has returned. Scaling the service is enough to cause that.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Sequence

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import is_updating
from funker.backends.swarm.services.tasks import error_of, is_wanted, state_of
from funker.backends.swarm.temporary_service import poll_tasks

log = logging.getLogger(__name__)

#: The swarm assigns any other task to a returned node within a second or two.
GRACE_S = 10.0
_START_TIMEOUT_S = 120.0


def is_stranded(service: Service, tasks: Sequence[Task], nodes: Sequence[Node]) -> bool:
    """Whether a task from before the last write has ignored a suitable node's change. Pure."""
    template = service["Spec"]["TaskTemplate"]
    wanted = [task for task in tasks if is_wanted(task)]
    suitable = eligible_nodes(template, nodes)
    if occupied := {task["NodeID"] for task in wanted if task.get("NodeID")}:
        if is_updating(service):
            return False
        if component_of(service):  # each of its replicas needs a node
            suitable = [node for node in suitable if node["ID"] not in occupied]
    return any(
        task["CreatedAt"] < service["UpdatedAt"] and task["UpdatedAt"] < node["UpdatedAt"]
        for task in wanted
        if state_of(task) == "pending" and error_of(task)
        for node in suitable
    )


class StrandedTasks:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: By service ID, on the monotonic clock.
        self._since: dict[str, float] = {}

    def replace(
        self, services: Iterable[Service], tasks: Sequence[Task], nodes: Sequence[Node]
    ) -> None:
        """Replace the tasks that have been stranded in all calls of the last `GRACE_S`."""
        now = time.monotonic()
        earlier, self._since = self._since, {}
        for service in services:
            own = [task for task in tasks if task["ServiceID"] == service["ID"]]
            if not is_stranded(service, own, nodes):
                continue
            if now < (since := earlier.get(service["ID"], now)) + GRACE_S:
                self._since[service["ID"]] = since
                continue
            log.info("replacing the pending tasks of %s", service["Spec"]["Name"])
            if any(is_wanted(task) and task.get("NodeID") for task in own):
                _replace_pending(self._engine, service, _running(own))
            else:
                Services(self._engine).change_spec(service, _forced)


def _forced(spec: ServiceSpec) -> ServiceSpec:
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    return spec


def _running(tasks: Sequence[Task]) -> int:
    return sum(is_wanted(task) and state_of(task) == "running" for task in tasks)


def _replace_pending(engine: Engine, service: Service, running: int) -> None:
    """A change of the constraints replaces a pending task, but none whose node still matches.

    So the last constraint is repeated for a moment, which is harmless if it stays.
    """
    if not (usual := _all_constraints(service["Spec"])):
        return
    repeated = [*usual, usual[-1]]
    swap_constraints(engine, service, usual, repeated)
    try:
        poll_tasks(engine, service, lambda tasks: _running(tasks) > running, _START_TIMEOUT_S)
    finally:
        swap_constraints(engine, service, repeated, usual)


def _all_constraints(spec: ServiceSpec) -> list[str]:
    """Unlike `constraints_of`, this includes those for the homes of volumes."""
    return (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or []


def swap_constraints(engine: Engine, service: Service, old: list[str], new: list[str]) -> None:
    def swap(spec: ServiceSpec) -> ServiceSpec:
        if _all_constraints(spec) == old:  # otherwise a command has just changed them
            spec["TaskTemplate"]["Placement"]["Constraints"] = new
        return spec

    Services(engine).change_spec(service, swap)
