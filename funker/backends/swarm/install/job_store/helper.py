"""Runs a program as a temporary service, with the job service's image, user, volume and limits."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence

from funker.backends.errors import BackendError, ControllerFailed
from funker.backends.labelled_store import Item
from funker.backends.swarm import temporary_service
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.service_reader import stack_of
from funker.backends.swarm.services.tasks import (
    PROGRESS_TIMEOUT_S,
    TERMINAL_STATES,
    error_of,
    state_of,
)

NAME = "funker-move-jobs"
#: The directory in which the container has its secrets, each under its name.
SECRETS = "/run/secrets"
#: How often the last line of a running command's output is read.
_OUTPUT_INTERVAL_S = 2.0


def remove_leftover(engine: Engine) -> None:
    """Stop the helper of a killed `funker up`, before a job service can start beside it."""
    with engine.errors():
        for service in engine.api.services():
            if service["Spec"]["Name"].startswith(NAME) and stack_of(service) == STACK:
                Services(engine).remove(service, quietly=True)


def run(
    engine: Engine,
    jobs: ServiceSpec,
    command: Sequence[str],
    *,
    node_id: str,
    network_id: str,
    secrets: Sequence[Item],
    on_line: Callable[[str], None],
) -> list[str]:
    """Run a command to its end, and return its output. Raises `ControllerFailed`.

    While it runs, `on_line` gets its latest line from time to time.
    """
    with _started(engine, jobs, command, node_id, [network_id], secrets) as (service, _):
        shown = ""
        while not _have_ended(
            temporary_service.poll_tasks(engine, service, _have_ended, _OUTPUT_INTERVAL_S)
        ):
            with contextlib.suppress(BackendError):  # an unreadable log must not end the command
                if (line := logs.tail(engine, service, 1)) != shown:
                    shown = line
                    on_line(line)
        return [line.text for line in logs.read(engine, service, follow=False, tail=20, since=None)]


def read_secret(engine: Engine, jobs: ServiceSpec, secret: Item, node_id: str) -> str:
    """Return a secret's content through `exec`, which needs this node and writes to no log."""
    with _started(engine, jobs, ["sleep", "infinity"], node_id, [], [secret]) as (_, task):
        container_id = task["Status"]["ContainerStatus"]["ContainerID"]
        path = f"{SECRETS}/{secret.name}"
        return components.run_in(engine, container_id, ["cat", path], place=NAME).decode().strip()


@contextlib.contextmanager
def _started(
    engine: Engine,
    jobs: ServiceSpec,
    command: Sequence[str],
    node_id: str,
    network_ids: Sequence[str],
    secrets: Sequence[Item],
) -> Iterator[tuple[Service, Task]]:
    template = jobs["TaskTemplate"]
    spec = temporary_service.single_task_spec(
        NAME,
        ContainerSpec={
            **temporary_service.container_like(template["ContainerSpec"]),
            "Command": [*command],
            "Mounts": template["ContainerSpec"]["Mounts"],
            "Secrets": [temporary_service.secret_reference(item.name, item.id) for item in secrets],
        },
        Placement={"Constraints": [f"node.id=={node_id}"]},
        Networks=[{"Target": network_id} for network_id in network_ids],
        Resources=template["Resources"],
        LogDriver=LOG_DRIVER,  # the output must be readable
    )
    with temporary_service.running(engine, spec, wait=True) as service:
        tasks = temporary_service.poll_tasks(engine, service, _have_started, PROGRESS_TIMEOUT_S)
        if not _have_started(tasks) or state_of(tasks[0]) == "rejected":
            reason = (error_of(tasks[0]) or state_of(tasks[0])) if tasks else "it has no task"
            raise ControllerFailed(f"the temporary service {NAME} doesn't start: {reason}")
        yield service, tasks[0]


def _have_started(tasks: Sequence[Task]) -> bool:
    return any(state_of(task) in ("running", *TERMINAL_STATES) for task in tasks)


def _have_ended(tasks: Sequence[Task]) -> bool:
    """The swarm shuts down a task whose node is lost, but never learns that it has ended."""
    return all(
        state_of(task) in TERMINAL_STATES or task["DesiredState"] != "running" for task in tasks
    )
