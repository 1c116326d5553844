"""Copies volumes to a node, through temporary services that run `backup.copy_program`."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import zmq

from funker.backends.errors import NoController, VolumeUnavailable
from funker.backends.swarm.backup import copy_program
from funker.backends.swarm.backup.extraction import copier, copy_command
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
    TERMINAL_STATES,
    addresses_of,
    error_of,
    state_of,
)
from funker.backends.swarm.temporary_service import (
    ONE_OFF_RESOURCES,
    container_like,
    poll_tasks,
    single_task_spec,
)
from funker.backends.swarm.volumes import holder
from funker.backends.swarm.volumes.store import MOVE_LABEL
from funker.backends.swarm.volumes.survey import run_job
from funker.progress_log import report_progress

_ERROR_LINES = 3
#: Stays free, because a full disk would harm everything else on the destination.
_RESERVE_BYTES = 256 * 2**20
#: Ends the name of each service that writes.
_RECEIVER = "unpack"


class Usage(NamedTuple):
    """The bytes that volumes use on a node, and those that are free beside them."""

    used: int
    free: int
    has_files: bool

    def require(self, needed: int, node: Node) -> None:
        if (missing := needed + _RESERVE_BYTES - self.free) > 0:
            problem = f"{hostname(node)} needs {missing // 2**20 + 1} MiB more free disk space"
            raise VolumeUnavailable(problem, hint="Nothing was changed.")


class Transfer:
    """The caller calls `remove_services` in any case. `key` is that of its `Move` record."""

    def __init__(self, engine: Engine) -> None:
        """Raises `NoController`, because the services use its image and its network."""
        if (anchor := components.services_by_component(engine).get("anchor")) is None:
            raise NoController("this needs the controller", hint="Start it with `funker up`.")
        self._engine = engine
        self._template = container_of(anchor)

    def measure(self, mounts: Sequence[MountSpec], node: Node) -> Usage:
        """Creates the volumes if the node lacks them."""
        container = copier(self._template, "", "measure")
        container["Mounts"] = [*map(holder.mounted, mounts)]
        output = run_job(self._engine, container, [node]).get(node["ID"])
        if not (output and output.last_line.startswith("{")):
            reason = (output and (output.last_line or output.error)) or "it doesn't respond"
            raise VolumeUnavailable(f"can't check the disk of {hostname(node)}: {reason}")
        return Usage(**json.loads(output.last_line))

    def copy(
        self,
        key: str,
        mounts: Sequence[MountSpec],
        origin: Node,
        destination: Node,
        on_progress: Callable[[int, int], None],
    ) -> None:
        """Replace the destination's files with the origin's, and verify the copy."""
        names = ", ".join(mount["Source"] for mount in mounts)
        report_progress(f"copying {names} to {hostname(destination)}")
        writable = [holder.mounted(mount, read_only=False) for mount in mounts]
        receiver, address, public_key = self._receiver(key, destination, "unpack", writable)
        container = copier(self._template, public_key, "pack", address)
        container["Mounts"] = [*map(holder.mounted, mounts)]
        sender, _ = self._start(key, "pack", origin, container)
        is_verifying = False
        while True:
            received = self._status(receiver, destination)
            sent = self._status(sender, origin)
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

    def install(
        self, key: str, mount: MountSpec, node: Node, stream: Iterable[bytes], *, kept: str
    ) -> None:
        """Replace a volume's files with a stream's. The volume `kept` gets any present ones."""
        mounts = [holder.mounted(mount, read_only=False)]
        if kept:
            mounts.append({"Type": "volume", "Source": kept, "Target": str(copy_program.KEPT)})
        receiver, address, public_key = self._receiver(key, node, "install", mounts)
        # `exec` reaches only this node, so a service here forwards the stream.
        api = self._engine.api
        local_node = api.inspect_node(api.info()["Swarm"]["NodeID"])
        idle = container_like(self._template) | {"Command": ["sleep", "infinity"]}
        forwarder, task = self._start(key, "forward", local_node, idle)
        container_id = task["Status"]["ContainerStatus"]["ContainerID"]
        command = copy_command(public_key, "forward", address)
        process = api.exec_create(container_id, command, stdin=True)
        attached = AttachedStream(api.exec_start(process["Id"], socket=True))
        with ThreadPoolExecutor(1) as pool, contextlib.closing(attached):
            writing = pool.submit(_write_frames, attached, stream)
            while not self._status(receiver, node).get("is_installed"):
                self._status(forwarder, local_node)
                if writing.done():
                    writing.result()
                time.sleep(2 * POLL_INTERVAL_S)
        remove_services(self._engine, key)

    def _receiver(
        self, key: str, node: Node, action: str, mounts: list[MountSpec]
    ) -> tuple[Service, str, str]:
        """Start a receiver. Return its service, its address and its public key."""
        public_key, secret_key = (each.decode() for each in zmq.curve_keypair())
        container = copier(self._template, secret_key, action) | {"Mounts": mounts}
        service, task = self._start(key, _RECEIVER, node, container)
        (address,) = addresses_of(task, [NETWORK])
        return service, address, public_key

    def _start(
        self, key: str, role: str, node: Node, container: ContainerSpec
    ) -> tuple[Service, Task]:
        spec = single_task_spec(
            f"funker-move-{key}-{role}",
            ContainerSpec=container,
            Placement={"Constraints": [f"node.id=={node['ID']}"]},
            Networks=[{"Target": NETWORK}],
            Resources=ONE_OFF_RESOURCES,
            LogDriver=LOG_DRIVER,
        )
        spec["Labels"][MOVE_LABEL] = key
        # A command that was suspended must not empty a volume that has become a home since.
        service = Services(self._engine).create_for(f"volume.{key}", spec)

        def has_begun(tasks: Sequence[Task]) -> bool:
            return any(state_of(t) in ("running", *TERMINAL_STATES) or error_of(t) for t in tasks)

        tasks = poll_tasks(self._engine, service, has_begun, PROGRESS_TIMEOUT_S)
        self._status(service, node)
        return service, tasks[0]

    def _status(self, service: Service, node: Node) -> dict[str, Any]:
        """Return the program's latest report. Raises `VolumeUnavailable` if it has failed."""
        task = next(iter(Services(self._engine).tasks(service)), Task())
        state = state_of(task)
        has_log = state in ("running", "failed")
        lines = logs.tail(self._engine, service, _ERROR_LINES).splitlines() if has_log else []
        if state != "running":
            errors = [line for line in lines if not line.startswith("{")]
            reason = errors[-1] if errors else error_of(task) or "the node is unavailable"
            raise VolumeUnavailable(f"the copy has failed on {hostname(node)}: {reason}")
        return dict(json.loads(next((x for x in reversed(lines) if x.startswith("{")), "{}")))


def _write_frames(attached: AttachedStream, stream: Iterable[bytes]) -> None:
    for chunk in filter(None, stream):
        attached.write(len(chunk).to_bytes(copy_program.FRAME_HEADER_BYTES) + chunk)
    attached.write(bytes(copy_program.FRAME_HEADER_BYTES))


def remove_services(engine: Engine, key: str) -> None:
    """Remove the services of a move or a restore, and wait until none can write any more."""
    for service in engine.api.services(filters={"label": f"{MOVE_LABEL}={key}"}):
        is_receiver = service["Spec"]["Name"].endswith(f"-{_RECEIVER}")
        Services(engine).remove(service, wait=is_receiver, quietly=True)
