"""Explains why the job service can't run."""

from __future__ import annotations

import time
from collections.abc import Sequence

from funker.backends.errors import BackendError, ControllerFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, Task
from funker.backends.swarm.install import component_homes
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname, is_down, node_state
from funker.backends.swarm.services.service_reader import unix_time
from funker.backends.swarm.services.tasks import error_of, state_of

#: The exit code of the job service when it finds no store (see `funker.jobs.server`).
_NO_STORE_EXIT_CODE = 3
#: A job service that has been running for this long must have found its store.
STORE_OPEN_TIME_S = 5.0


def problem(engine: Engine) -> BackendError | None:
    """Return the error that keeps the job service from running, or None."""
    with engine.errors():
        if (service := components.services_by_component(engine).get("jobs")) is None:
            return None
        tasks = Services(engine).tasks(service)
        return diagnose(service, tasks, engine.api.nodes(), now=time.time())


def diagnose(
    service: Service, tasks: Sequence[Task], nodes: Sequence[Node], *, now: float
) -> BackendError | None:
    """The pure part of `problem`."""
    tasks = sorted(tasks, key=lambda task: str(task["CreatedAt"]))
    is_at_home = component_homes.runs_at_home(service["Spec"])
    labelled = component_homes.labelled("jobs", nodes) if is_at_home else []
    names = ", ".join(map(hostname, labelled))
    # For tasks on a node that is down, the swarm reports the last known state.
    down = {node["ID"] for node in nodes if is_down(node)}
    is_running = any(
        state_of(task) == "running" and task.get("NodeID") not in down for task in tasks
    )
    if _has_no_store(tasks[-2:], now):
        place, remedy = f"on {names}", "`funker restore --jobs` brings back those of a backup"
        if components.keeps_jobs_in_database(service["Spec"]):
            place, remedy = "in PostgreSQL", "Load a dump into the database"
        return ControllerFailed(
            f"the jobs are missing: their store {place} is deleted or empty",
            hint=f"{remedy}. To start without them: `funker up --new-jobs`.",
        )
    if is_running:
        return None
    if labelled and not eligible_nodes({}, labelled):
        return ControllerFailed(
            f"jobs wait for {names}, whose disk has them: the node is {node_state(labelled[0])}",
            hint="They run when the node is back. If its disk is lost, `funker restore --jobs` "
            "brings back those of a backup. To start without them: `funker up --new-jobs`.",
        )
    if tasks and state_of(tasks[-1]) == "pending" and error_of(tasks[-1]):
        return ControllerFailed(
            f"jobs wait, since {service['Spec']['Name']} can't run: {error_of(tasks[-1])}",
            hint="`funker up` repairs its placement, or says what it needs.",
        )
    return None


def _has_no_store(recent_tasks: Sequence[Task], now: float) -> bool:
    """Whether the job service has exited for lack of a store, and hasn't found one since."""
    codes = [(task["Status"].get("ContainerStatus") or {}).get("ExitCode") for task in recent_tasks]
    has_recovered = any(
        state_of(task) == "running"
        and now - unix_time(task["Status"]["Timestamp"]) > STORE_OPEN_TIME_S
        for task in recent_tasks
    )
    return _NO_STORE_EXIT_CODE in codes and not has_recovered
