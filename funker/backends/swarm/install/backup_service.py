"""Runs a scheduled backup as a temporary service on a manager.

It has the reconciler's image, settings and Docker socket. Only this service mounts a destination
directory, so a missing directory or a lost node fails the backup, and never the reconciler.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from funker.backends.swarm import temporary_service
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    ResourceRequirements,
    Service,
    ServiceSpec,
    Task,
)
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import NETWORK, STACK, find_network
from funker.backends.swarm.services.service_reader import stack_of, unix_time, variables_of
from funker.backends.swarm.services.tasks import TERMINAL_STATES, error_of, state_of
from funker.backup.errors import BackupError
from funker.backup.scheduled import settings
from funker.backup.scheduled.task import (
    BACKUP_MODULE,
    BACKUP_TIMEOUT_S,
    Backup,
    Request,
    parse_output,
    timed_out,
)
from funker.protocol.pause import is_paused

#: The name of the backup process's service, and the prefix of the services that it starts.
NAME = temporary_service.SCHEDULED_BACKUP
#: The setting with a constraint for the backup process's node.
PLACEMENT = "FUNKER_BACKUP_PLACEMENT"
_TEST_NAME = "funker-backup-test"
_MOUNT_TARGET = "/destination"
#: Timeout for a test, and for a backup process's start. Either may have to pull the image first.
_START_TIMEOUT_S = 600.0
#: How long a backup waits for a `funker up` that is still starting the other components.
_CONTROLLER_TIMEOUT_S = 120.0
#: The time without a change to a component after which `funker up` is assumed to have finished.
_SETTLE_TIME_S = 10.0
#: Interval between checks of a running backup.
_POLL_INTERVAL_S = 1.0
_RESOURCES: ResourceRequirements = {"Limits": {"MemoryBytes": 512 * 2**20}}


def back_up(engine: Engine, request: Request) -> Backup | None:
    """Raises `BackupError` or `BackendError`."""
    with engine.errors():
        if (reconciler := _wait_for_controller(engine).get("reconciler")) is None:
            raise BackupError("the controller is shutting down")
        container = reconciler["Spec"]["TaskTemplate"]["ContainerSpec"]
        secret_ids = {ref["SecretName"]: ref["SecretID"] for ref in container.get("Secrets") or ()}
        spec = _spec(engine, NAME, reconciler["Spec"], secret_ids, request.model_dump_json())
        return _run(engine, spec, BACKUP_TIMEOUT_S)


def check_access(engine: Engine, reconciler: ServiceSpec, secret_ids: Mapping[str, str]) -> None:
    """Test the destination in the reconciler's spec. Raises `BackupError` or `BackendError`."""
    _run(engine, _spec(engine, _TEST_NAME, reconciler, secret_ids), _START_TIMEOUT_S)


def running(engine: Engine) -> list[Service]:
    """Return the backup's service, if there is one, and then the services that it has started."""
    services = [
        service
        for service in engine.api.services(filters={"name": NAME})
        if service["Spec"]["Name"].startswith(NAME) and stack_of(service) == STACK
    ]
    return sorted(services, key=lambda service: str(service["Spec"]["Name"]))


def stop(engine: Engine) -> None:
    """Abort a running backup, and remove what a killed one has left."""
    for service in running(engine):
        Services(engine).remove(service, wait=True, quietly=True)


def stop_if_outdated(engine: Engine, reconciler: ServiceSpec) -> None:
    """Abort a running backup that is no longer wanted, or that uses the previous login."""
    current = variables_of(reconciler)
    for service in running(engine)[:1]:
        used = variables_of(service["Spec"])
        names = (settings.DESTINATION, settings.LOGIN_FILE)
        if is_paused(current) or any(used.get(name, "") != current.get(name, "") for name in names):
            stop(engine)


def _wait_for_controller(engine: Engine) -> dict[str, Service]:
    """Return the components, once they have settled, or time is up."""
    deadline = time.monotonic() + _CONTROLLER_TIMEOUT_S
    while True:
        controller = components.services_by_component(engine)
        updated_at = max((unix_time(s["UpdatedAt"]) for s in controller.values()), default=0.0)
        if time.time() - updated_at > _SETTLE_TIME_S or time.monotonic() > deadline:
            return dict(controller)
        time.sleep(_POLL_INTERVAL_S)


def _spec(
    engine: Engine,
    name: str,
    reconciler: ServiceSpec,
    secret_ids: Mapping[str, str],
    *arguments: str,
) -> ServiceSpec:
    template = reconciler["TaskTemplate"]
    inherited = template["ContainerSpec"]
    variables = variables_of(reconciler)
    login_name = Path(variables.get(settings.LOGIN_FILE, "")).name
    container: ContainerSpec = {
        **temporary_service.container_like(inherited),
        "Command": ["python3", "-m", BACKUP_MODULE, *arguments],
        "Env": [*inherited["Env"]],
        "Mounts": [*inherited["Mounts"]],
        "Secrets": [
            temporary_service.secret_reference(login_name, id, mode=0o400)
            for secret_name, id in secret_ids.items()
            if secret_name == login_name
        ],
    }
    if not settings.is_url(destination := variables.get(settings.DESTINATION, "")):
        container["Mounts"].append({"Type": "bind", "Source": destination, "Target": _MOUNT_TARGET})
        container["Env"].append(f"{settings.MOUNT}={_MOUNT_TARGET}")
        container["CapabilityAdd"] = ["CAP_DAC_OVERRIDE"]  # for a directory of another user
    constraints = [*template["Placement"]["Constraints"], variables.get(PLACEMENT, "")]
    network = find_network(engine.api.networks(), NETWORK)  # missing before the first `up`
    return temporary_service.single_task_spec(
        name,
        ContainerSpec=container,
        Placement={"Constraints": [*filter(None, constraints)]},
        Networks=[{"Target": network["Id"]}] if network else [],
        Resources=_RESOURCES,
        LogDriver=LOG_DRIVER,  # the output must be readable
    )


def _run(engine: Engine, spec: ServiceSpec, timeout_s: float) -> Backup | None:
    def has_started(tasks: Sequence[Task]) -> bool:
        return _has_ended(tasks) or any(state_of(task) == "running" for task in tasks)

    # With `wait`, an earlier backup process has removed its services before this one creates them.
    with temporary_service.running(engine, spec, wait=True) as service:
        tasks = temporary_service.poll_tasks(engine, service, has_started, _START_TIMEOUT_S)
        if not has_started(tasks):
            raise BackupError("the backup process doesn't start", hint="Check `funker nodes`.")
        tasks = temporary_service.poll_tasks(
            engine, service, _has_ended, timeout_s, interval_s=_POLL_INTERVAL_S
        )
        if not _has_ended(tasks):
            raise timed_out()
        reason = error_of(tasks[0])
        if state_of(tasks[0]) in ("pending", "rejected"):
            constraints = " and ".join(spec["TaskTemplate"]["Placement"]["Constraints"])
            raise BackupError(
                f"the backup process doesn't start: {reason}",
                hint=f"It needs an available node with {constraints}, on which a destination "
                "directory exists.",
            )
        lines = []
        if state_of(tasks[0]) in ("complete", "failed"):  # a lost node can't send its log
            lines = [
                line.text
                for line in logs.read(engine, service, follow=False, tail=None, since=None)
            ]
    return parse_output(lines, reason or "its node was lost or drained")


def _has_ended(tasks: Sequence[Task]) -> bool:
    """Whether the task has exited, has lost its node, or can't be scheduled."""
    return any(
        state_of(task) in TERMINAL_STATES
        or task["DesiredState"] == "shutdown"
        or (state_of(task) == "pending" and bool(error_of(task)))
        for task in tasks
    )
