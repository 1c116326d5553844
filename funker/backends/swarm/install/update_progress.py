"""Derives the progress of a component's rolling update from its tasks. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from funker.backends.swarm.engine.objects import Node, ServiceSpec, Task
from funker.backends.swarm.services.placement import eligible_nodes, node_state
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.service_spec import specs_equal
from funker.backends.swarm.services.tasks import (
    EXITED_STATES,
    TERMINAL_STATES,
    error_of,
    is_port_in_use,
    is_wanted,
    state_of,
    stopping_tasks,
    version_fields,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    #: The number of replicas that can run on the available nodes, at least 1.
    expected: int
    #: Tasks of the new spec that are running or will run.
    new: Sequence[Task]
    #: Tasks of earlier specs that the swarm has yet to replace.
    old: Sequence[Task]
    #: Tasks whose container the swarm is stopping.
    stopping: Sequence[Task]
    #: Tasks of the new spec that have exited or were rejected.
    ended: Sequence[Task]

    @property
    def running(self) -> list[Task]:
        """The new tasks whose container has started."""
        return [task for task in self.new if state_of(task) == "running"]

    @property
    def scheduling_error(self) -> str:
        """Why an expected replica is unschedulable, or an empty string."""
        tasks = [*self.new, *self.old]
        stuck = [task for task in tasks if state_of(task) == "pending" and error_of(task)]
        if not stuck or self.stopping or len(tasks) - len(stuck) >= self.expected:
            return ""
        return error_of(stuck[0])

    def failures(self, initial_tasks: Sequence[Task], *, keeps_ports: bool) -> list[Task]:
        """Return the new tasks that have failed since the update began with `initial_tasks`.

        The swarm treats a port as free once it has told the task to stop, but a gateway keeps its
        port until its requests are finished. Tasks that fail for that reason don't count.
        """
        initial_ids = {task["ID"] for task in initial_tasks}
        port_nodes = {
            task.get("NodeID")
            for task in initial_tasks
            if keeps_ports and state_of(task) == "running"
        }
        return [
            task
            for task in self.ended
            if task["ID"] not in initial_ids
            and not (task.get("NodeID") in port_nodes and is_port_in_use(task))
        ]

    def count_ready(self, probed: Collection[str]) -> int:
        """Count the running new tasks in `probed`, the IDs that have passed their health check."""
        return sum(task["ID"] in probed for task in self.running)

    def is_complete(self, probed: Collection[str]) -> bool:
        has_old = any(state_of(task) == "running" for task in [*self.old, *self.stopping])
        return not has_old and self.count_ready(probed) >= self.expected

    def may_replace_next(self, probed: Collection[str]) -> bool:
        """Whether the replicas replaced so far are ready, so that the next one may stop."""
        if self.stopping or not self.old:
            return False
        ready = self.count_ready(probed)
        serving = ready + sum(state_of(task) == "running" for task in self.old)
        return ready == len(self.new) or serving >= self.expected


def progress(spec: ServiceSpec, tasks: Sequence[Task], nodes: Sequence[Node]) -> Progress:
    """Classify the tasks. `spec` must be the service's spec as the engine returns it."""
    template = spec["TaskTemplate"]
    eligible = {node["ID"] for node in eligible_nodes(template, nodes)}
    unavailable = {node["ID"] for node in nodes if node_state(node) != "ready"}
    excluded = {node["ID"] for node in nodes} - eligible - unavailable
    replicas = desired_replicas(spec)
    if replicas is None:
        # The swarm doesn't update a global service's task on a paused node until it is active.
        tasks = [task for task in tasks if task.get("NodeID") not in unavailable]
        replicas = len(eligible)
    elif spec["EndpointSpec"].get("Ports") or template["Placement"].get("MaxReplicas"):
        replicas = min(replicas, len(eligible))

    def is_new(task: Task) -> bool:
        return (
            task.get("NodeID") not in excluded
            and task["Spec"].get("ForceUpdate", 0) == template.get("ForceUpdate", 0)
            and specs_equal(version_fields(task["Spec"]), version_fields(template))
        )

    live = [task for task in tasks if is_wanted(task) and state_of(task) not in TERMINAL_STATES]
    return Progress(
        expected=max(1, replicas),
        new=[task for task in live if is_new(task)],
        old=[task for task in live if not is_new(task)],
        stopping=stopping_tasks(tasks),
        ended=[task for task in tasks if is_new(task) and state_of(task) in EXITED_STATES],
    )
