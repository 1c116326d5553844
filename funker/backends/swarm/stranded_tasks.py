"""Replaces a pending task that the swarm no longer tries to schedule.

If a service is written while one of its tasks waits for a node, the swarm leaves that task pending
even after the node has returned. Scaling the service is enough to cause that.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services.components import component_of, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import desired_replicas, is_locked, is_updating
from funker.backends.swarm.services.tasks import error_of, is_running, is_wanted, state_of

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


class _Undo(NamedTuple):
    """The second write of a repair. It is due once more tasks run, or at the monotonic deadline."""

    write: Callable[[], object]
    running: int
    deadline: float


class StrandedTasks:
    def __init__(
        self, engine: Engine, may_wake: Callable[[ServiceSpec], bool] = lambda _: True
    ) -> None:
        """`may_wake` says whether an adopted service may get a new task."""
        self._engine = engine
        self._may_wake = may_wake
        #: By service ID, on the monotonic clock.
        self._since: dict[str, float] = {}
        self._undos: dict[str, _Undo] = {}

    def replace(
        self, services: Collection[Service], tasks: Sequence[Task], nodes: Sequence[Node]
    ) -> None:
        """Replace the tasks that were stranded in all calls of the last `GRACE_S`. Never waits."""
        now = time.monotonic()
        earlier, self._since = self._since, {}
        ids = {service["ID"] for service in services}
        self._undos = {id: undo for id, undo in self._undos.items() if id in ids}
        for service in services:
            id = service["ID"]
            own = [task for task in tasks if task["ServiceID"] == id]
            if id not in self._undos and is_stranded(service, own, nodes):
                if now < (since := earlier.get(id, now)) + GRACE_S:
                    self._since[id] = since
                elif undo := self._repair(service, own):
                    self._undos[id] = undo
            undo = self._undos.get(id)
            if undo and (now >= undo.deadline or _running(own) > undo.running):
                undo.write()  # after an error, the next call tries again
                del self._undos[id]

    def _repair(self, service: Service, tasks: Sequence[Task]) -> _Undo | None:
        is_adopted = is_adopted_service(service)
        if is_adopted and (is_locked(service) or not self._may_wake(service["Spec"])):
            return None
        log.info("replacing the pending tasks of %s", service["Spec"]["Name"])
        assigned = sum(is_wanted(task) and bool(task.get("NodeID")) for task in tasks)
        if is_adopted:
            # Only its count may change. The swarm first removes the tasks without a node.
            _lower_for_a_moment(Services(self._engine), service, assigned)
        elif assigned:
            return _repeat_constraint(self._engine, service, _running(tasks))
        else:
            Services(self._engine).change_spec(service, _forced)
        return None


def _lower_for_a_moment(services: Services, service: Service, replicas: int) -> None:
    """After an interruption, the reconciler restores the count like any other of Funker's."""
    original = desired_replicas(service["Spec"]) or 0
    if services.set_replicas_if(
        service, min(replicas, original), lambda latest: latest["Spec"] == service["Spec"]
    ):
        services.set_replicas_if(
            service, original, lambda latest: desired_replicas(latest["Spec"]) == replicas
        )


def _forced(spec: ServiceSpec) -> ServiceSpec:
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    return spec


def _running(tasks: Sequence[Task]) -> int:
    return sum(map(is_running, tasks))


def _repeat_constraint(engine: Engine, service: Service, running: int) -> _Undo | None:
    """A change of the constraints replaces a pending task, but none whose node still matches.

    So the last constraint is repeated for a moment, which is harmless if it stays.
    """
    if not (usual := _all_constraints(service["Spec"])):
        return None
    repeated = [*usual, usual[-1]]
    _swap_constraints(engine, service, usual, repeated)
    deadline = time.monotonic() + _START_TIMEOUT_S
    return _Undo(lambda: _swap_constraints(engine, service, repeated, usual), running, deadline)


def _all_constraints(spec: ServiceSpec) -> list[str]:
    """Unlike `constraints_of`, this includes those for the homes of volumes."""
    return (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or []


def _swap_constraints(engine: Engine, service: Service, old: list[str], new: list[str]) -> None:
    def swap(spec: ServiceSpec) -> ServiceSpec:
        if _all_constraints(spec) == old:  # otherwise a command has just changed them
            spec["TaskTemplate"]["Placement"]["Constraints"] = new
        return spec

    Services(engine).change_spec(service, swap)
