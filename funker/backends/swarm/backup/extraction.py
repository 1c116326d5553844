"""Reads secrets and volumes, which a manager's API doesn't return, through temporary services.

Content passes only through the output of `exec`, never through a container's log or a file. `exec`
reaches only this node, so a volume's node sends its files to a service here (see `helper`).
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import tarfile
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import IO

import zmq

from funker.backends.swarm import temporary_service
from funker.backends.swarm.backup import copy_program, helper
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    MountSpec,
    NetworkAttachment,
    Service,
    Task,
    TaskTemplate,
)
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname, node_state
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    TERMINAL_STATES,
    error_of,
    state_of,
)
from funker.backends.swarm.volumes import holder
from funker.backup import job_snapshot
from funker.backup.errors import BackupError
from funker.backup.streams import chunks_of, file_of
from funker.backup.volumes import packing, unpacking

#: A file in a tar stream, and its content.
File = tuple[tarfile.TarInfo, IO[bytes]]

#: How long a temporary service may take to start, including a pull of the controller's image.
_START_TIMEOUT_S = 300.0
#: How long the engine may take to record the exit code of an `exec` whose output has ended.
_EXIT_TIMEOUT_S = 10.0
_SLEEP = ["sleep", "infinity"]
#: What root needs to read any file, and to create one with any owner, mode and attributes.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "MKNOD", "SETFCAP", "SYS_ADMIN")


class Extractor:
    """Runs the temporary services, with the image and the network of the controller's anchor."""

    def __init__(self, engine: Engine, anchor: Service, local_node_id: str, prefix: str) -> None:
        self._prefix = prefix
        self._engine = engine
        self._anchor = anchor
        self._local_node_id = local_node_id
        self._networks: list[NetworkAttachment] = [
            {"Target": net["Target"]} for net in _template(anchor)["Networks"]
        ]
        #: Removes the receiver.
        self._services = contextlib.ExitStack()

    def secrets(self, ids_by_name: Mapping[str, str]) -> Generator[File]:
        """Yield a file for each secret, named after it. Raises `BackupError`."""
        references = [temporary_service.secret_reference(*item) for item in ids_by_name.items()]
        container: ContainerSpec = {"Command": _SLEEP, "Secrets": references}
        with self._started(f"{self._prefix}-secrets", self._local_node_id, container) as (_, task):
            yield from self._files(task, "secrets", {}, subject="the secrets")

    def volumes(self, owners: Mapping[str, Service]) -> Generator[tuple[str, File]]:
        """Yield the files in the volumes of these components, each with the component's name."""
        for component, owner in owners.items():
            sender = functools.partial(_sender, owner, component)
            with self._sending(component, self._node_of(owner), sender) as (task, variables):
                subject = f"the volume of {owner['Spec']['Name']}"
                for file in self._files(task, "receive", variables, subject=subject):
                    yield component, file

    def snapshot(self, mount: MountSpec, node_id: str, reconciler: Service) -> Generator[bytes]:
        """Yield the stream of a volume. The reconciler's access to Docker pauses its writers."""

        def sender(host: str, public_key: str) -> ContainerSpec:
            template = container_of(reconciler)
            container = copier(template, public_key, "save", host, mount["Source"])
            return container | {"Mounts": [holder.mounted(mount), *template["Mounts"]]}

        with self._engine.errors(), self._sending("data", node_id, sender) as (task, variables):
            yield from self._output(task, "receive", variables, "its files")

    def close(self) -> None:
        self._services.close()

    @functools.cached_property
    def _receiver(self) -> tuple[str, Task]:
        name, container = f"{self._prefix}-receiver", ContainerSpec(Command=_SLEEP)
        started = self._started(name, self._local_node_id, container, self._networks)
        return self._services.enter_context(started)

    @contextlib.contextmanager
    def _sending(
        self, suffix: str, node_id: str, sender: Callable[[str, str], ContainerSpec]
    ) -> Iterator[tuple[Task, dict[str, str]]]:
        """Run a sender for a host and a public key. Yield the receiver's task and variables."""
        host, task = self._receiver
        public_key, secret_key = (key.decode() for key in zmq.curve_keypair())
        container = sender(host, public_key)
        with self._started(f"{self._prefix}-{suffix}", node_id, container, self._networks):
            yield task, {helper.KEY_VARIABLE: secret_key}

    def _node_of(self, owner: Service) -> str:
        """Return the ID of the node on which a component has last run. Raises `BackupError`."""
        name = owner["Spec"]["Name"]
        tasks = [
            task
            for task in Services(self._engine).tasks(owner)
            if (task["Status"].get("ContainerStatus") or {}).get("ContainerID")
        ]
        if not tasks:
            hint = "`funker up` starts it, or reports what is wrong."
            raise BackupError(f"can't find the volume of {name}, which hasn't started", hint=hint)
        latest = max(tasks, key=lambda task: (state_of(task) == "running", str(task["CreatedAt"])))
        node = self._engine.api.inspect_node(latest["NodeID"])
        if not eligible_nodes({}, [node]):
            raise BackupError(
                f"can't read the volume of {name}: its node {hostname(node)} is {node_state(node)}",
                hint="Back up again when the node is available.",
            )
        return str(node["ID"])

    @contextlib.contextmanager
    def _started(
        self,
        name: str,
        node_id: str,
        container: ContainerSpec,
        networks: Sequence[NetworkAttachment] = (),
    ) -> Iterator[tuple[str, Task]]:
        """Run a container on a node during the block. Yield its service's name, and its task."""
        spec = temporary_service.single_task_spec(
            name,
            ContainerSpec=temporary_service.container_like(container_of(self._anchor)) | container,
            Placement={"Constraints": [f"node.id=={node_id}"]},
            Networks=list(networks),
            Resources=temporary_service.ONE_OFF_RESOURCES,
        )

        def has_started(tasks: Sequence[Task]) -> bool:
            return any(state_of(task) in ("running", *TERMINAL_STATES) for task in tasks)

        with temporary_service.running(self._engine, spec) as service:
            tasks = temporary_service.poll_tasks(
                self._engine, service, has_started, _START_TIMEOUT_S
            )
            if not tasks or state_of(tasks[0]) != "running":
                reason = (error_of(tasks[0]) or state_of(tasks[0])) if tasks else "it has no task"
                raise BackupError(
                    f"the temporary service {name} doesn't start: {reason}",
                    hint="Check `funker nodes`, and back up again.",
                )
            yield service["Spec"]["Name"], tasks[0]

    def _files(
        self, task: Task, command: str, variables: Mapping[str, str], *, subject: str
    ) -> Iterator[File]:
        """Run the helper in a task's container, and yield the files in its output."""
        with contextlib.closing(self._output(task, command, variables, subject)) as chunks:
            output = file_of(chunks)
            with tarfile.open(fileobj=output, mode="r|") as tar:
                while (header := tar.next()) is not None:
                    tar.members.clear()  # type: ignore[attr-defined]  # tarfile keeps every header
                    if header.isreg() and (content := tar.extractfile(header)):
                        yield header, content
            for _ in chunks_of(output):  # only the exit code proves that no file is missing
                pass

    def _output(
        self, task: Task, command: str, variables: Mapping[str, str], subject: str
    ) -> Generator[bytes]:
        api = self._engine.api
        container_id = task["Status"]["ContainerStatus"]["ContainerID"]
        process = api.exec_create(container_id, _helper(command), environment=dict(variables))
        errors = b""
        with contextlib.closing(api.exec_start(process["Id"], stream=True, demux=True)) as frames:
            for stdout, stderr in frames:
                errors += stderr or b""
                yield stdout or b""
        deadline = time.monotonic() + _EXIT_TIMEOUT_S
        while (status := api.exec_inspect(process["Id"]))[
            "Running"
        ] and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
        if status["Running"] or status["ExitCode"] != 0:
            reason = errors.decode(errors="replace").strip().rpartition("\n")[2]
            raise BackupError(
                f"can't read {subject}: {reason or 'the transfer was interrupted'}",
                hint="Run one backup at a time. The job store's disk needs room for a copy of it.",
            )


def _template(service: Service) -> TaskTemplate:
    template: TaskTemplate = service["Spec"]["TaskTemplate"]
    return template


def _helper(*arguments: str) -> list[str]:
    source = inspect.getsource(job_snapshot) + inspect.getsource(helper)
    return ["python3", "-c", source, *arguments]


def copy_command(key: str, *arguments: str) -> list[str]:
    """Return the command that runs `copy_program` with a key for its channel."""
    # The helper's own entry point ignores these arguments.
    source = "".join(map(inspect.getsource, (helper, packing, unpacking, copy_program)))
    # A key may contain `{{`, which the swarm would expand in a variable.
    return ["env", f"{helper.KEY_VARIABLE}={key}", "python3", "-c", source, *arguments]


def copier(component: ContainerSpec, key: str, *arguments: str) -> ContainerSpec:
    """Return a container with a component's image that runs `copy_program`, without its mounts."""
    return temporary_service.container_like(component) | {
        "Command": copy_command(key, *arguments),
        "User": "0",
        "CapabilityAdd": [f"CAP_{name}" for name in _CAPABILITIES],
        "ReadOnly": False,  # for its temporary files
    }


def _sender(owner: Service, component: str, host: str, public_key: str) -> ContainerSpec:
    """Return the container spec that sends a component's volume, as the component's own user."""
    container = container_of(owner)
    volume = next(mount for mount in container["Mounts"] if mount["Type"] == "volume")
    # The copy of the job store is made in its volume.
    mount: MountSpec = {**volume, "Target": helper.VOLUME, "ReadOnly": component != "jobs"}
    # A key may contain `{{`, which the swarm would expand in a variable, but not in a command.
    command = ["env", f"{helper.KEY_VARIABLE}={public_key}", *_helper("send", host, component)]
    return {"Command": command, "User": container["User"], "Mounts": [mount]}
