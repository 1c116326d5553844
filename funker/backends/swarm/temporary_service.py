"""Runs short-lived services: preflights, checks of nodes, and one-off programs on each node.

A manager's API doesn't show the images, ports and volumes of other nodes, or the content of any
secret. A task on the node can report them.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, Unpack

from funker.backends.errors import Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    Node,
    ResourceRequirements,
    SecretReference,
    Service,
    ServiceSpec,
    Task,
    TaskTemplate,
)
from funker.backends.swarm.pull_watch import PullWatch
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import (
    is_function,
    labels_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.services.tasks import (
    ACTIVE_STATES,
    POLL_INTERVAL_S,
    PROGRESS_TIMEOUT_S,
    TERMINAL_STATES,
    error_of,
    state_of,
)
from funker.spec.parse.values import MAX_NAME_CHARS

#: The resource limits of one-off programs: 256 MiB of memory.
ONE_OFF_RESOURCES: ResourceRequirements = {"Limits": {"MemoryBytes": 256 * 2**20}}
#: Marks a preflight service ("trial" in stored names). The value is the function's name.
PREFLIGHT_LABEL = "funker.trial"
#: Marks the service of a `funker exec`. The value is the function's name.
EXEC_LABEL = "funker.exec"
#: Marks the services that check or change a node's storage. The value is `true` or a job's kind.
NODE_JOB_LABEL = "funker.storage-job"
NODE_JOB_NAME = "funker-storage"
#: The prefixes of the names of the services that a backup starts.
MANUAL_BACKUP = "funker-backup"
SCHEDULED_BACKUP = "funker-scheduled-backup"
#: How long a command may take to read the result of its task, and to remove the service.
RESULT_TIMEOUT_S = 10.0
_JOB_KIND = "volumes"
_JOB_TIMEOUT_S = 60.0


def runs_once(engine: Engine, service: Service) -> bool:
    """Whether the service runs a one-off program. Such a service must never be written.

    The swarm would stop the program, and run it again, even if it has ended.
    """
    spec = service["Spec"]
    is_job = not spec["Mode"].keys() & {"Replicated", "Global"}
    if is_job or PREFLIGHT_LABEL in labels_of(service):
        return True
    if is_function(service):
        return False
    condition = (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition")
    if condition == "on-failure":  # servers have this too, but they don't complete
        states = {state_of(task) for task in Services(engine).tasks(service)}
        return "complete" in states and states.isdisjoint(ACTIVE_STATES)
    return condition == "none"


def is_abandoned(engine: Engine, service: Service) -> bool:
    """Whether the service's task has ended so long ago that no command waits for its result."""
    try:
        tasks = Services(engine).tasks(service)
    except Removed:
        return True
    return any(
        time.time() - unix_time(task["Status"]["Timestamp"]) > RESULT_TIMEOUT_S
        for task in tasks
        if state_of(task) in TERMINAL_STATES
    )


def create(
    engine: Engine, spec: ServiceSpec, *, operation: str = "", wait: bool = False
) -> Service:
    """Create a service, after removing any that an earlier command has left under its name.

    If a user's service has the name, `available_name` picks another. With `wait`, the removal
    blocks until the containers have stopped. Raises `Overtaken` if `operation`'s record is lost.
    """
    spec = spec | {"Name": available_name(engine, spec)}
    _remove(engine, spec["Name"], wait=wait)
    return Services(engine).create_for(operation, spec)


@contextlib.contextmanager
def running(engine: Engine, spec: ServiceSpec, *, wait: bool = False) -> Iterator[Service]:
    """Like `create`, and remove the service when the block exits, even after an error."""
    service = create(engine, spec, wait=wait)
    try:
        yield service
    finally:
        _remove(engine, service["Spec"]["Name"], wait=wait)


def _remove(engine: Engine, name: str, *, wait: bool) -> None:
    if service := Services(engine).named(name):
        Services(engine).remove(service, wait=wait, quietly=True)


def remove_ended_commands(engine: Engine, listed: Iterable[Service]) -> None:
    """Remove the services whose `funker exec` was killed. Their tasks end by themselves."""
    services = Services(engine)
    with engine.errors():
        for service in (each for each in listed if EXEC_LABEL in labels_of(each)):
            with contextlib.suppress(Removed):
                if any(state_of(task) in TERMINAL_STATES for task in services.tasks(service)):
                    services.remove(service, wait=False)


def available_name(engine: Engine, spec: ServiceSpec) -> str:
    """Return the first of `NAME`, `NAME-2`, ... that isn't taken by a user's service.

    A leftover temporary service is recognized by the spec's labels, or by a stack label. That can
    only be the controller's, because services of users' stacks are named `STACK_SERVICE`.
    """
    name = str(spec["Name"])
    number = 1
    while (service := Services(engine).named(name)) is not None:
        if stack_of(service) or (spec["Labels"] and labels_of(service) == spec["Labels"]):
            break
        number += 1
        name = f"{spec['Name'][: MAX_NAME_CHARS - len(str(number)) - 1]}-{number}"
    return name


def poll_tasks(
    engine: Engine,
    service: Service,
    is_done: Callable[[Sequence[Task]], bool],
    timeout_s: float,
    *,
    interval_s: float = POLL_INTERVAL_S,
) -> list[Task]:
    """Poll the service's tasks, and return them once `is_done` holds or the timeout expires."""
    deadline = time.monotonic() + timeout_s
    pulls = PullWatch(engine)
    while True:
        time.sleep(interval_s)  # the swarm emits no task events
        tasks = Services(engine).tasks(service)
        if is_done(tasks) or time.monotonic() > deadline:
            return tasks
        pulls.observe(tasks)


def container_like(component: ContainerSpec) -> ContainerSpec:
    """Return a container with the image and the restrictions of a controller component."""
    container: ContainerSpec = {
        "Image": component["Image"],
        "User": component["User"],
        "CapabilityDrop": component["CapabilityDrop"],
        "Init": True,
        "ReadOnly": True,
    }
    if selinux := (component.get("Privileges") or {}).get("SELinuxContext"):
        container["Privileges"] = {"SELinuxContext": selinux}
    return container


def secret_reference(name: str, id: str, *, mode: int = 0o444) -> SecretReference:
    """Return the reference that mounts a secret under its own name."""
    return {
        "SecretID": id,
        "SecretName": name,
        "File": {"Name": name, "UID": "0", "GID": "0", "Mode": mode},
    }


def single_task_spec(name: str, **template: Unpack[TaskTemplate]) -> ServiceSpec:
    """Return the spec of a service in the controller's stack that runs one container, once."""
    return {
        "Name": name,
        "Labels": {STACK_LABEL: STACK},
        "TaskTemplate": {**template, "RestartPolicy": {"Condition": "none"}},
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "dnsrr"},
    }


def global_job_spec(
    name: str, labels: Mapping[str, str], **template: Unpack[TaskTemplate]
) -> ServiceSpec:
    """Return the spec of a global job, which runs a container once on each node.

    `template` has the fields of the `TaskTemplate`. Its `Placement` restricts the nodes.
    """
    template["RestartPolicy"] = {"Condition": "none"}
    return {
        "Name": name,
        "Labels": dict(labels),
        "TaskTemplate": template,
        "Mode": {"GlobalJob": {}},
    }


class NodeOutput(NamedTuple):
    """What a one-off container has reported. Lines can be missing if its node was cut off."""

    lines: Sequence[str] = ()
    #: The engine's reason why the task was rejected or has failed.
    error: str = ""

    @property
    def last_line(self) -> str:
        return self.lines[-1] if self.lines else ""


def run_on_nodes(
    engine: Engine,
    name: str,
    container: ContainerSpec,
    nodes: Sequence[Node],
    *,
    labels: Mapping[str, str],
) -> dict[str, str]:
    """Run a container once on one node, or on all nodes.

    Returns the last line that each node has printed, by node ID. Nodes without output are omitted.
    """
    outputs = output_of_nodes(engine, name, container, nodes, labels=labels)
    return {node_id: output.last_line for node_id, output in outputs.items() if output.lines}


def output_of_nodes(
    engine: Engine,
    name: str,
    container: ContainerSpec,
    nodes: Sequence[Node],
    *,
    labels: Mapping[str, str],
    timeout_s: float = PROGRESS_TIMEOUT_S,
    network: str = "",
) -> dict[str, NodeOutput]:
    """Like `run_on_nodes`, but returns all that each node has reported within the timeout."""
    constraint = f"node.id=={nodes[0]['ID']}" if len(nodes) == 1 else "node.platform.os==linux"
    spec = global_job_spec(
        name,
        labels,
        ContainerSpec=container,
        Placement={"Constraints": [constraint]},
        Resources=ONE_OFF_RESOURCES,
        # The output must be readable, whatever the engine's default log driver is.
        LogDriver=LOG_DRIVER,
    )
    if network:
        spec["TaskTemplate"]["Networks"] = [{"Target": network}]

    def have_ended(tasks: Sequence[Task]) -> bool:
        ended = {task.get("NodeID") for task in tasks if state_of(task) in TERMINAL_STATES}
        return ended >= {node["ID"] for node in nodes}

    with running(engine, spec) as service:
        tasks = poll_tasks(engine, service, have_ended, timeout_s)
        node_by_task = {task["ID"]: str(task.get("NodeID") or "") for task in tasks}
        lines: dict[str, list[str]] = {node_id: [] for node_id in node_by_task.values()}
        for line in logs.read(engine, service, follow=False, tail=None, since=None):
            if line.task in node_by_task:
                lines[node_by_task[line.task]].append(line.text)
    # A global job repeats a failed task despite its restart policy, so a node can have several.
    errors = {node_by_task[task["ID"]]: error_of(task) for task in tasks if error_of(task)}
    return {node_id: NodeOutput(lines[node_id], errors.get(node_id, "")) for node_id in lines}


def run_job(
    engine: Engine,
    container: ContainerSpec,
    nodes: Sequence[Node],
    *,
    timeout_s: float = _JOB_TIMEOUT_S,
    network: str = "",
) -> dict[str, NodeOutput]:
    """Run a container once on each available one of these nodes. Return its output by node ID.

    Each job has a name of its own, so commands and the reconciler may run one at the same time.
    `timeout_s` may be up to `PROGRESS_TIMEOUT_S`.
    """
    if not (nodes := eligible_nodes({}, nodes)):
        return {}
    name = f"{NODE_JOB_NAME}-{_JOB_KIND}-{secrets.token_hex(4)}"
    labels = {STACK_LABEL: STACK, NODE_JOB_LABEL: _JOB_KIND}
    return output_of_nodes(
        engine, name, container, nodes, labels=labels, timeout_s=timeout_s, network=network
    )


def remove_abandoned_jobs(engine: Engine, services: Iterable[Service]) -> None:
    """Remove the services of `run_job` that a killed command has left."""
    for service in services:
        age_s = time.time() - unix_time(service["CreatedAt"])
        is_old = age_s > PROGRESS_TIMEOUT_S + _JOB_TIMEOUT_S
        if is_old and labels_of(service).get(NODE_JOB_LABEL) == _JOB_KIND:
            Services(engine).remove(service, wait=False)
