"""Adds options to a reverse proxy's service, and restores the service if it then fails to run.

All sites behind the proxy are down while it doesn't run, so the first failed task ends the attempt.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from funker.backends.errors import DeployFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Service, Task
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import container_of, desired_replicas
from funker.backends.swarm.services.tasks import (
    EXITED_STATES,
    POLL_INTERVAL_S,
    PROGRESS_TIMEOUT_S,
    error_of,
    is_wanted,
    state_of,
    stopping_tasks,
)
from funker.progress_log import report_progress

#: How long the tasks have to run. A proxy that rejects its options exits sooner.
STABLE_S = 5.0
#: How long a task may have no node, as while its predecessor releases a port.
UNSCHEDULABLE_S = 10.0


@dataclass(kw_only=True)
class RestartWatch:
    """Decides from polls of a service's tasks whether they run with the expected options. Pure."""

    arguments: Sequence[str]
    variables: Sequence[str]
    started_at: float
    #: The IDs of the tasks from before the write, whose failures don't count.
    earlier_tasks: Collection[str]
    #: Set once `is_over` returns true, unless the tasks run.
    problem: str = ""
    _running_since: float | None = None
    _unschedulable_since: float | None = None

    def is_over(self, tasks: Sequence[Task], now: float) -> bool:
        current = [task for task in tasks if self._is_current(task)]
        for task in current:
            has_ended = state_of(task) in EXITED_STATES
            if has_ended and task["ID"] not in self.earlier_tasks:
                self.problem = error_of(task) or "its task has exited"
                return True
        wanted = [task for task in tasks if is_wanted(task)]
        if wanted and all(task in current and state_of(task) == "running" for task in wanted):
            self._running_since = now if self._running_since is None else self._running_since
            return now - self._running_since >= STABLE_S
        self._running_since = None
        stuck = [task for task in wanted if state_of(task) == "pending" and error_of(task)]
        is_draining = any(state_of(task) == "running" for task in stopping_tasks(tasks))
        if not stuck or is_draining:
            self._unschedulable_since = None
        elif self._unschedulable_since is None:
            self._unschedulable_since = now
        elif now - self._unschedulable_since >= UNSCHEDULABLE_S:
            self.problem = error_of(stuck[0])
        if not self.problem and now - self.started_at > PROGRESS_TIMEOUT_S:
            self.problem = f"its tasks weren't all running after {PROGRESS_TIMEOUT_S:g}s"
        return bool(self.problem)

    def _is_current(self, task: Task) -> bool:
        options = _options_of(task["Spec"].get("ContainerSpec") or {})
        return options == ([*self.arguments], [*self.variables])


def add_options(
    engine: Engine, name: str, *, arguments: Sequence[str], variables: Sequence[str]
) -> None:
    """Append the options, and wait until all tasks run with them. Raises `DeployFailed`."""
    with engine.errors():
        service: Service = engine.api.inspect_service(name)
        if desired_replicas(service["Spec"]) == 0:
            raise DeployFailed(
                f"{name} has no replicas, so new options can't be tried",
                hint=f"Run `docker service scale {name}=1`, and repeat the command.",
            )
        old_arguments, old_variables = _options_of(container_of(service))
        report_progress(f"restarting {name}")
        watch = _write(engine, service, [*old_arguments, *arguments], [*old_variables, *variables])
        try:
            problem = _wait(engine, service, watch)
        except KeyboardInterrupt:
            _write(engine, service, old_arguments, old_variables)
            raise
        if not problem:
            return
        report_progress(f"restoring {name}")
        remaining = _wait(engine, service, _write(engine, service, old_arguments, old_variables))
    outcome = f"it doesn't run: {remaining}" if remaining else "it runs"
    raise DeployFailed(
        f"{name} didn't start with the new options: {problem}",
        hint=f"Its previous options are restored, and {outcome}. See `docker service logs {name}`.",
    )


def _options_of(container: ContainerSpec) -> tuple[list[str], list[str]]:
    return [*(container.get("Args") or ())], [*(container.get("Env") or ())]


def _write(
    engine: Engine, service: Service, arguments: list[str], variables: list[str]
) -> RestartWatch:
    services = Services(engine)
    earlier_tasks = {task["ID"] for task in services.tasks(service)}
    services.set_options(service, arguments=arguments, variables=variables)
    return RestartWatch(
        arguments=arguments,
        variables=variables,
        started_at=time.monotonic(),
        earlier_tasks=earlier_tasks,
    )


def _wait(engine: Engine, service: Service, watch: RestartWatch) -> str:
    """Return why the tasks don't run, or "" once they do."""
    while not watch.is_over(Services(engine).tasks(service), time.monotonic()):
        time.sleep(POLL_INTERVAL_S)
    return watch.problem
