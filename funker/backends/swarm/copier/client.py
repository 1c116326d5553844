"""Runs `program` in temporary services, with the controller's image and on its network.

Content never passes through a container's log. It reaches this command through `exec`, which works
only on this node, so a service here relays what other nodes send and receive.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import tarfile
import time
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import IO, Any, NamedTuple, Self

import zmq

from funker.backends.errors import NoController, VolumeUnavailable
from funker.backends.swarm import temporary_service
from funker.backends.swarm.copier import channel, program
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, MountSpec, Node, Service, Task
from funker.backends.swarm.relay.process import AttachedStream
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    PROGRESS_TIMEOUT_S,
    addresses_of,
    error_of,
    is_running,
    is_wanted,
    state_of,
)
from funker.backends.swarm.temporary_service import run_job
from funker.backends.swarm.volumes import guard
from funker.backends.swarm.volumes.record import key_of
from funker.backends.swarm.volumes.store import MOVE_LABEL
from funker.backup import job_snapshot
from funker.backup.streams import chunks_of, file_of
from funker.backup.volumes import packing, unpacking
from funker.progress_log import report_progress

#: A file in a tar stream, and its content.
type File = tuple[tarfile.TarInfo, IO[bytes]]

_ERROR_LINES = 3
#: How long the engine may take to record the exit code of an `exec` whose output has ended.
_EXIT_TIMEOUT_S = 10.0
#: Stays free, because a full disk would harm everything else on the destination.
_RESERVE_BYTES = 256 * 2**20
#: Ends the name of each service that writes.
_RECEIVER = "unpack"
#: What root needs to read any file, and to create one with any owner, mode and attributes.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "MKNOD", "SETFCAP", "SYS_ADMIN")


class Usage(NamedTuple):
    """The bytes that volumes use on a node, and those that are free beside them."""

    used: int
    free: int
    has_files: bool

    def require(self, needed: int, node: Node) -> None:
        if (missing := needed + _RESERVE_BYTES - self.free) > 0:
            problem = f"{hostname(node)} needs {missing // 2**20 + 1} MiB more free disk space"
            raise VolumeUnavailable(problem, hint="Nothing was changed.")


class _Started(NamedTuple):
    service: Service
    task: Task
    node: Node

    @property
    def address(self) -> str:
        (address,) = addresses_of(self.task, [NETWORK])
        return address


class Copier:
    """The names of its services begin with `name`. They stay until `close`.

    Methods raise `VolumeUnavailable` if a copy fails, and Docker's errors.
    """

    def __init__(self, engine: Engine, name: str, *, operation: str = "") -> None:
        """It starts no service once this command has lost the record of that `operation`."""
        self._engine = engine
        self._name = name
        self._operation = operation or name

    @classmethod
    def for_move(cls, engine: Engine, sources: Sequence[str]) -> Self:
        key = key_of(sources[0])
        return cls(engine, f"funker-move-{key}", operation=f"volume.{key}")

    def close(self) -> None:
        """Remove the services, also a killed command's, and wait until none can write any more."""
        vars(self).pop("_relay", None)
        for service in self._engine.api.services(filters={"label": MOVE_LABEL}):
            if (name := service["Spec"]["Name"]).startswith(f"{self._name}-"):
                Services(self._engine).remove(service, wait=_RECEIVER in name, quietly=True)

    def measure(self, mounts: Sequence[MountSpec], node: Node) -> Usage:
        """Creates the volumes if the node lacks them."""
        container = self._container([*map(guard.mounted, mounts)], "", "measure")
        output = run_job(self._engine, container, [node]).get(node["ID"])
        if not (output and output.last_line.startswith("{")):
            reason = (output and (output.last_line or output.error)) or "it doesn't respond"
            raise VolumeUnavailable(f"can't check the disk of {hostname(node)}: {reason}")
        return Usage(**json.loads(output.last_line))

    def copy(
        self,
        mounts: Sequence[MountSpec],
        origin: Node,
        destination: Node,
        on_progress: Callable[[int, int], None],
    ) -> None:
        """Replace the destination's files with the origin's, and verify the copy."""
        names = ", ".join(mount["Source"] for mount in mounts)
        report_progress(f"copying {names} to {hostname(destination)}")
        writable = [guard.mounted(mount, read_only=False) for mount in mounts]
        receiver, key = self._receiver(destination, "unpack", writable)
        container = self._container([*map(guard.mounted, mounts)], key, "pack", receiver.address)
        sender = self._start("pack", origin, container)
        is_verifying = False
        while True:
            received, sent = self._status(receiver), self._status(sender)
            if "done" in sent:
                on_progress(sent["done"], sent["total"])
            if "digest" in received and not is_verifying:
                is_verifying = True
                report_progress("verifying the copy")
            if sent.get("digest") and received.get("digest"):
                break
            time.sleep(2 * POLL_INTERVAL_S)
        if sent["digest"] != received["digest"]:
            raise VolumeUnavailable(
                f"the copy of {names} differs from the original",
                hint="Something else may be writing to it, or the destination's file system lacks "
                "extended attributes.",
            )

    def install(self, mount: MountSpec, node: Node, stream: Iterable[bytes], *, kept: str) -> None:
        """Replace a volume's files with a stream's. The volume `kept` gets any present ones."""
        mounts = [guard.mounted(mount, read_only=False)]
        if kept:
            mounts.append({"Type": "volume", "Source": kept, "Target": str(program.KEPT)})
        receiver, key = self._receiver(node, "install", mounts)
        process = self._exec(self._relay, key, "forward", receiver.address)
        attached = AttachedStream(self._engine.api.exec_start(process, socket=True))
        with ThreadPoolExecutor(1) as pool, contextlib.closing(attached):
            writing = pool.submit(_write_frames, attached, stream)
            while not self._status(receiver).get("is_installed"):
                self._status(self._relay)
                if writing.done():
                    writing.result()
                time.sleep(2 * POLL_INTERVAL_S)
        self.close()

    def snapshot(self, mount: MountSpec, node: Node) -> Generator[bytes]:
        """Yield the stream of a volume, as it was at one instant."""
        return self._fetch(guard.mounted(mount), node, "save", mount["Source"])

    def files(self, component: str, mount: MountSpec, node: Node) -> Generator[File]:
        """Yield the files in the volume of a component of the controller."""
        # The copy of the job store is made in its volume.
        mounted = guard.mounted(mount, read_only=component != "jobs")
        return _untar(self._fetch(mounted, node, "tar", component))

    def secrets(self, ids_by_name: Mapping[str, str]) -> Generator[File]:
        """Yield a file for each secret, named after it. A manager's API doesn't return them."""
        references = [temporary_service.secret_reference(*item) for item in ids_by_name.items()]
        reader = self._start_idle("secrets", {"Secrets": references})
        yield from _untar(self._output(reader, "", "secrets"))
        Services(self._engine).remove(reader.service, wait=False, quietly=True)

    def _fetch(self, mount: MountSpec, node: Node, action: str, argument: str) -> Generator[bytes]:
        public_key, secret_key = _key_pair()
        with self._engine.errors():
            container = self._container([mount], public_key, action, self._relay.address, argument)
            self._start("pack", node, container)
            yield from self._output(self._relay, secret_key, "receive")

    @functools.cached_property
    def _controller(self) -> Mapping[str, Service]:
        controller = components.services_by_component(self._engine)
        if not controller.keys() >= {"anchor", "reconciler"}:
            raise NoController("this needs the controller", hint="Start it with `funker up`.")
        return controller

    @functools.cached_property
    def _relay(self) -> _Started:
        return self._start_idle("relay", {})

    def _container(self, mounts: list[MountSpec], key: str, *arguments: str) -> ContainerSpec:
        """Only `save` gets the reconciler's access to Docker, with which it pauses the writers."""
        has_socket = arguments[0] == "save"
        template = container_of(self._controller["reconciler" if has_socket else "anchor"])
        return temporary_service.container_like(template) | {
            "Command": _command(key, *arguments),
            "Mounts": [*mounts, *(template["Mounts"] if has_socket else ())],
            "User": "0",
            "CapabilityAdd": [f"CAP_{name}" for name in _CAPABILITIES],
            "ReadOnly": False,  # for its temporary files
        }

    def _receiver(self, node: Node, action: str, mounts: list[MountSpec]) -> tuple[_Started, str]:
        """Start a receiver, and return it with its public key."""
        public_key, secret_key = _key_pair()
        return self._start(_RECEIVER, node, self._container(mounts, secret_key, action)), public_key

    def _start_idle(self, role: str, fields: ContainerSpec) -> _Started:
        """Start a container for `exec` on this node."""
        api = self._engine.api
        container = temporary_service.container_like(container_of(self._controller["anchor"]))
        container |= fields | {"Command": ["sleep", "infinity"]}
        return self._start(role, api.inspect_node(api.info()["Swarm"]["NodeID"]), container)

    def _start(self, role: str, node: Node, container: ContainerSpec) -> _Started:
        """Replaces an earlier service with this role."""
        spec = temporary_service.single_task_spec(
            f"{self._name}-{role}",
            ContainerSpec=container,
            Placement={"Constraints": [f"node.id=={node['ID']}"]},
            Networks=[{"Target": NETWORK}],
            Resources=temporary_service.ONE_OFF_RESOURCES,
            LogDriver=LOG_DRIVER,
        )
        spec["Labels"][MOVE_LABEL] = self._name
        # A command that was suspended must not empty a volume that has become a home since.
        service = temporary_service.create(self._engine, spec, operation=self._operation)

        def has_begun(tasks: Sequence[Task]) -> bool:
            return any(is_running(task) or not is_wanted(task) or error_of(task) for task in tasks)

        tasks = temporary_service.poll_tasks(self._engine, service, has_begun, PROGRESS_TIMEOUT_S)
        started = _Started(service, tasks[0] if tasks else Task(), node)
        if not is_running(started.task):
            self._status(started)
        return started

    def _status(self, started: _Started) -> dict[str, Any]:
        """Return the program's latest report, or raise its error."""
        engine, service = self._engine, started.service
        task = next(iter(Services(engine).tasks(service)), Task())
        has_log = is_running(task) or state_of(task) == "failed"
        lines = logs.tail(engine, service, _ERROR_LINES).splitlines() if has_log else []
        if not is_running(task):
            errors = [line for line in lines if not line.startswith("{")]
            reason = errors[-1] if errors else error_of(task) or "the node is unavailable"
            raise VolumeUnavailable(f"the copy has failed on {hostname(started.node)}: {reason}")
        return dict(json.loads(next((x for x in reversed(lines) if x.startswith("{")), "{}")))

    def _exec(self, idle: _Started, key: str, *arguments: str) -> str:
        container_id = idle.task["Status"]["ContainerStatus"]["ContainerID"]
        command, has_input = _command(key, *arguments), arguments[0] == "forward"
        return str(self._engine.api.exec_create(container_id, command, stdin=has_input)["Id"])

    def _output(self, idle: _Started, key: str, action: str) -> Generator[bytes]:
        api, process, errors = self._engine.api, self._exec(idle, key, action), b""
        with contextlib.closing(api.exec_start(process, stream=True, demux=True)) as frames:
            for stdout, stderr in frames:
                errors += stderr or b""
                yield stdout or b""
        deadline = time.monotonic() + _EXIT_TIMEOUT_S
        while (status := api.exec_inspect(process))["Running"] and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
        if status["Running"] or status["ExitCode"] != 0:
            reason = errors.decode(errors="replace").strip().rpartition("\n")[2]
            raise VolumeUnavailable(reason or "the copy was interrupted, as by a second backup")


def _key_pair() -> tuple[str, str]:
    """Return a public key for a sender, and the secret key for its receiver."""
    public_key, secret_key = zmq.curve_keypair()
    return public_key.decode(), secret_key.decode()


def _command(key: str, *arguments: str) -> list[str]:
    modules = (channel, job_snapshot, packing, unpacking, program)
    source = "".join(map(inspect.getsource, modules))
    # A key may contain `{{`, which the swarm would expand in a variable, but not in a command.
    return ["env", f"{channel.KEY_VARIABLE}={key}", "python3", "-c", source, *arguments]


def _untar(chunks: Generator[bytes]) -> Generator[File]:
    with contextlib.closing(chunks):
        output = file_of(chunks)
        with tarfile.open(fileobj=output, mode="r|") as tar:
            while (header := tar.next()) is not None:
                tar.members.clear()  # type: ignore[attr-defined]  # tarfile keeps every header
                if header.isreg() and (content := tar.extractfile(header)):
                    yield header, content
        for _ in chunks_of(output):  # only the exit code proves that no file is missing
            pass


def _write_frames(attached: AttachedStream, stream: Iterable[bytes]) -> None:
    for chunk in filter(None, stream):
        attached.write(len(chunk).to_bytes(program.FRAME_HEADER_BYTES) + chunk)
    attached.write(bytes(program.FRAME_HEADER_BYTES))
