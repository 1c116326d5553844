"""Runs a release command once, in a service with the new version's image and settings.

If a deploy is interrupted or preempted, its command keeps running, because a half-finished
migration may be worse than a finished one.

The service isn't a swarm job, because the swarm runs a job again whenever its spec is written.
"""

from __future__ import annotations

import contextlib
import copy
import json
import re
import shlex
import tempfile
import time
from collections import deque
from datetime import datetime

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    ImageMissing,
    NoNodeFits,
    Overtaken,
    ReleaseCommandFailed,
    Removed,
)
from funker.backends.operations.locks import require_lock
from funker.backends.operations.manager import ReleaseState
from funker.backends.swarm.adopted.container_data import DELETED
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.service_reader import (
    is_key,
    secret_variable_names,
    unix_time,
    variables_of,
)
from funker.backends.swarm.services.tasks import TERMINAL_STATES, TaskWatch, error_of, state_of
from funker.backends.swarm.temporary_service import available_name
from funker.progress_log import report_progress, report_warning
from funker.spec.canary import main_function
from funker.spec.parse.templates import ESCAPED_BRACES
from funker.spec.parse.values import MAX_NAME_CHARS
from funker.spec.release_command import RELEASE_COMMAND_TIMEOUT_S
from funker.util.data_loss import COMMAND_ENDS, loss_warning

#: Marks the service of a release command. The value is the function's name.
RELEASE_COMMAND_LABEL = "funker.release"

#: Interval between reading the command's state and its new output.
_POLL_INTERVAL_S = 0.5
#: Matches the usual names of SQLite files, outside of temporary and cache directories.
_is_database_name = re.compile(r"(?!/tmp/|/var/cache/).+\.(db3?|sqlite3?)").fullmatch


def run_release_command(engine: Engine, desired_spec: ServiceSpec, arguments: list[str]) -> None:
    """Run the command, and report its output. Raises `ReleaseCommandFailed` or `NoNodeFits`."""
    services = Services(engine)
    spec = _release_spec(engine, desired_spec, arguments)
    function = spec["Labels"][RELEASE_COMMAND_LABEL]
    for earlier in _services_of(engine, function):
        services.remove(earlier, quietly=True)
    report_progress(f"{function}: running the release command: {shlex.join(arguments)}")
    spec["Name"] = available_name(engine, spec)
    service = services.create_for(desired_spec["Name"], spec)
    output = _Output(engine, service)
    try:
        task = _wait(engine, service, output)
    except Removed:
        how = "was removed by another command, so its result is unknown"
        raise ReleaseCommandFailed(function, how, output_tail=output.quote()) from None
    except Overtaken:
        raise
    except DeployFailed, ImageMissing, NoNodeFits:  # it can't start
        services.remove(service, quietly=True)
        raise
    if task and state_of(task) == "orphaned":  # the service stays, and so does any stop
        error = ReleaseCommandFailed(function, "may still be running on a node that is down")
        error.add_hint(
            "The next deploy waits for that node. If it is gone for good, run "
            f"`docker service rm {spec['Name']}`, which also lets the old version start."
        )
        raise error
    if task and (container := (task["Status"].get("ContainerStatus") or {}).get("ContainerID")):
        warn_of_databases(engine, spec, container)
    services.remove(service, quietly=True)
    if task is None or state_of(task) != "complete":
        raise ReleaseCommandFailed(function, _describe_failure(task), output_tail=output.quote())


def _release_spec(engine: Engine, desired_spec: ServiceSpec, arguments: list[str]) -> ServiceSpec:
    """If the function has secrets, its runtime runs the command, and masks them in the output."""
    # It imports the builder, which most deploys don't need.
    from funker.backends.swarm.images import function_images

    image = desired_spec["TaskTemplate"]["ContainerSpec"]["Image"]
    entrypoint = (
        function_images.exec_entrypoint(engine, image) if _has_secrets(desired_spec) else None
    )
    is_masked = bool(entrypoint or secret_variable_names(desired_spec))
    spec = one_off_spec(desired_spec, arguments, is_masked=is_masked)
    if entrypoint:
        spec["TaskTemplate"]["ContainerSpec"]["Command"] = entrypoint
    return spec


def _has_secrets(spec: ServiceSpec) -> bool:
    return not all(map(is_key, spec["TaskTemplate"]["ContainerSpec"].get("Secrets") or ()))


def one_off_spec(
    desired_spec: ServiceSpec,
    arguments: list[str],
    *,
    with_secret_variables: bool = True,
    is_masked: bool = False,
) -> ServiceSpec:
    """Return the spec of a service that runs the command instead of a replica.

    With `is_masked`, the runtime masks the secrets in the command's output.
    """
    function = main_function(desired_spec["Name"], desired_spec["Labels"])
    template = copy.deepcopy(desired_spec["TaskTemplate"])
    variables = {**variables_of(desired_spec), "FUNKER_FUNCTION": function}
    container = template["ContainerSpec"]
    if is_masked:
        variables["FUNKER_MASK_OUTPUT"] = "1"
    if is_masked or (with_secret_variables and secret_variable_names(desired_spec)):
        # The runtime sets the secret variables, and then executes the command.
        variables["FUNKER_EXEC"] = json.dumps(arguments).replace("{{", ESCAPED_BRACES)
    else:  # this also works in an image with another runtime or ENTRYPOINT
        container["Command"] = arguments
        container["Init"] = True
    container["Env"] = [f"{name}={value}" for name, value in sorted(variables.items())]
    template["RestartPolicy"] = {"Condition": "none"}
    # The output must be readable, whatever the engine's default log driver is.
    template["LogDriver"] = LOG_DRIVER
    for attachment in template.get("Networks") or []:
        attachment.pop("Aliases", None)
    return {
        "Name": f"{function[: MAX_NAME_CHARS - len('-release')].rstrip('-_')}-release",
        "Labels": {RELEASE_COMMAND_LABEL: function},
        "TaskTemplate": template,
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "dnsrr"},
    }


def release_state(engine: Engine, function: str) -> ReleaseState:
    """A command on a node that is down counts as running. Any is stopped after its timeout."""
    services = Services(engine)
    for service in _services_of(engine, function):
        with contextlib.suppress(Removed), engine.errors():
            states = {state_of(task) for task in services.tasks(service)}
            is_late = time.time() > unix_time(service["CreatedAt"]) + RELEASE_COMMAND_TIMEOUT_S
            if is_late and states - {*TERMINAL_STATES}:
                services.scale(service, 0)
            has_ended = states <= {*TERMINAL_STATES} and (
                is_late or (states and "orphaned" not in states)
            )
            return "ended" if has_ended else "running"
    return "none"


def remove_release_commands(engine: Engine, function: str) -> None:
    """Remove the services that interrupted deploys of the function have left behind."""
    for service in _services_of(engine, function):
        Services(engine).remove(service, wait=False)


def _services_of(engine: Engine, function: str) -> list[Service]:
    with engine.errors():
        return [*engine.api.services(filters={"label": f"{RELEASE_COMMAND_LABEL}={function}"})]


def _wait(engine: Engine, service: Service, output: _Output) -> Task | None:
    """Return the service's task once it has ended, or None after `RELEASE_COMMAND_TIMEOUT_S`."""
    function = service["Spec"]["Labels"][RELEASE_COMMAND_LABEL]
    watch = TaskWatch(function, service["Spec"]["TaskTemplate"], desired=1)
    deadline = unix_time(service["CreatedAt"]) + RELEASE_COMMAND_TIMEOUT_S
    while True:
        require_lock(function)
        tasks = Services(engine).tasks(service)
        output.report_new_lines()
        if ended := [task for task in tasks if state_of(task) in TERMINAL_STATES]:
            return ended[0]
        if time.time() > deadline:
            return None
        watch.observe(tasks, time.monotonic())  # raises if the task can't be scheduled
        time.sleep(_POLL_INTERVAL_S)


def warn_of_databases(engine: Engine, spec: ServiceSpec, container: str) -> None:
    """Name a command's databases outside of volumes. Only this node's containers can be read."""
    if spec["TaskTemplate"]["ContainerSpec"].get("ReadOnly"):
        return
    with contextlib.suppress(BackendError), engine.errors():
        changes = engine.api.diff(container) or ()
        paths = (change["Path"] for change in changes if change["Kind"] != DELETED)
        if databases := [path for path in paths if _is_database_name(path)]:
            report_warning(loss_warning(databases, when=COMMAND_ENDS))


def _describe_failure(task: Task | None) -> str:
    if task is None:
        return f"didn't finish within {RELEASE_COMMAND_TIMEOUT_S / 60:g} minutes"
    if status := (task["Status"].get("ContainerStatus") or {}).get("ExitCode"):
        return f"exited with status {status}"
    return f"failed: {error_of(task) or state_of(task)}"


class _Output:
    """Reports a service's log lines as progress, unless they may have unmasked secrets."""

    def __init__(self, engine: Engine, service: Service) -> None:
        self._engine = engine
        self._service = service
        #: The timestamp of the last line that was read.
        self._read_until = ""
        self._tail: deque[str] = deque(maxlen=logs.ERROR_TAIL_LINES)
        spec = service["Spec"]
        self._is_shown = not _has_secrets(spec) or "FUNKER_MASK_OUTPUT" in variables_of(spec)
        if not self._is_shown:
            report_warning(
                "the output of the release command isn't shown, because it may have secrets. "
                "Funker can mask them only if this manager has the image, and its runtime is from "
                "this release"
            )

    def quote(self) -> str:
        """Return the last lines, or else the name of a private file that has them."""
        text = "\n".join(self._tail)
        if self._is_shown or not text:
            return text
        with tempfile.NamedTemporaryFile(
            "w", encoding="utf-8", prefix="funker-release-", suffix=".log", delete=False
        ) as file:
            print(text, file=file)
        return f"The last lines are in {file.name}"

    def report_new_lines(self) -> None:
        with contextlib.suppress(BackendError):  # the container may not exist yet
            known = self._read_until
            # A float is too coarse to exclude just the last line, so the texts are compared, too.
            since = datetime.fromisoformat(known).timestamp() if known else None
            for line in logs.read(
                self._engine, self._service, follow=False, tail=None, since=since
            ):
                if line.task and line.time > known:
                    self._read_until = line.time
                    self._tail.append(line.text)
                    if self._is_shown:
                        report_progress(f"  {line.text}")
