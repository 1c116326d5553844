"""The temporary service of a `funker exec`, which is like that of a release command."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from funker.backends.errors import BackendError
from funker.backends.models import OneOffCommand
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.rollout.release_command import one_off_spec
from funker.backends.swarm.services import placement
from funker.backends.swarm.services.service_reader import secret_variable_names
from funker.backends.swarm.services.service_spec import NO_HEALTH_CHECK
from funker.backends.swarm.services.tasks import (
    PROGRESS_TIMEOUT_S,
    TERMINAL_STATES,
    TaskWatch,
    error_of,
    state_of,
)
from funker.backends.swarm.temporary_service import EXEC_LABEL, poll_tasks
from funker.images.dockerfiles.runtime_dockerfile import RELOCATABLE_PYTHON, REPLICA_LAUNCHER
from funker.protocol.defaults import SECRET_VARIABLE_PREFIX
from funker.spec.parse.values import MAX_NAME_CHARS


class StartFailed(BackendError):
    """The task has ended before it was ready."""

    exit_status: int | None = None


def service_spec(function: Service, arguments: list[str], constraint: str) -> ServiceSpec:
    name = str(function["Spec"]["Name"])
    suffix = f"-exec-{secrets.token_hex(4)}"
    spec = one_off_spec(function["Spec"], arguments, with_secret_variables=False) | {
        "Name": name[: MAX_NAME_CHARS - len(suffix)].rstrip("-_") + suffix,
        "Labels": {EXEC_LABEL: name},
    }
    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = NO_HEALTH_CHECK
    placement.add_constraint(spec, constraint)
    return spec


def wait_for_task(
    engine: Engine, service: Service, is_ready: Callable[[], object] = lambda: True
) -> Task:
    """Return the service's task once it runs and is ready. Raises `BackendError`."""
    function = service["Spec"]["Labels"][EXEC_LABEL]
    watch = TaskWatch(function, service["Spec"]["TaskTemplate"], desired=1)

    def is_running(tasks: Sequence[Task]) -> bool:
        for task in tasks:
            if state_of(task) in TERMINAL_STATES:
                problem = error_of(task) or state_of(task)
                error = StartFailed(f"can't start a container of {function}: {problem}")
                error.exit_status = (task["Status"].get("ContainerStatus") or {}).get("ExitCode")
                raise error
        watch.observe(tasks, time.monotonic())  # raises if the task can't be scheduled
        return any(state_of(task) == "running" for task in tasks) and bool(is_ready())

    tasks = poll_tasks(engine, service, is_running, PROGRESS_TIMEOUT_S)
    if not is_running(tasks):
        raise BackendError(f"a container of {function} didn't start in {PROGRESS_TIMEOUT_S:g} s")
    return tasks[0]


def through_runtime(
    command: OneOffCommand, function: Service, python: list[str], *, is_supported: bool
) -> OneOffCommand:
    """Let the image's runtime set the secret variables, and then execute the command.

    The runtime also reports a missing program on stderr, where the engine would use stdout.
    """
    if not is_supported:
        if secret_variable_names(function["Spec"]):
            problem = "the runtime in the function's image can't set its secrets as variables"
            raise BackendError(problem, hint="Upgrade it with `funker rebuild`.")
        return command
    runtime = [REPLICA_LAUNCHER]
    if python == RELOCATABLE_PYTHON:
        runtime = [*python, "-m", "funker_runtime"]
    variables = {**command.variables, "FUNKER_EXEC": json.dumps([*command.arguments])}
    # `--env` replaces a secret's value.
    variables |= {SECRET_VARIABLE_PREFIX + name: "" for name in command.variables}
    return replace(command, arguments=runtime, variables=variables)
