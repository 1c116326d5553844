"""Copies volumes between two nodes, through a temporary service on each, and verifies the copy."""

from __future__ import annotations

import inspect
import json
import time
from collections.abc import Callable, Sequence
from typing import Any

import zmq

from funker.backends.errors import NoController, VolumeUnavailable
from funker.backends.swarm.backup import helper
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, MountSpec, Node, Service, Task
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
from funker.backends.swarm.volume_commands import copy_program
from funker.backends.swarm.volumes import holder
from funker.backends.swarm.volumes.store import MOVE_LABEL
from funker.progress_log import report_progress

#: What root needs to read any file, and to create one with any owner, mode and attributes.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "MKNOD", "SETFCAP")
_ERROR_LINES = 5


class Transfer:
    def __init__(
        self, engine: Engine, mounts: Sequence[MountSpec], origin: Node, destination: Node
    ) -> None:
        """Raises `NoController`, because the services use its image and its network."""
        if (anchor := components.services_by_component(engine).get("anchor")) is None:
            raise NoController("a move needs the controller", hint="Start it with `funker up`.")
        self._engine = engine
        self._anchor = anchor
        self._mounts = mounts
        self._origin = origin
        self._destination = destination

    def copy(self, move_key: str, on_progress: Callable[[int, int], None]) -> None:
        """Replace the destination's files. The caller calls `remove_services` in any case."""
        names = ", ".join(mount["Source"] for mount in self._mounts)
        report_progress(f"copying {names} to {hostname(self._destination)}")
        public_key, secret_key = (key.decode() for key in zmq.curve_keypair())
        receiver, task = self._start(move_key, self._destination, secret_key, "unpack")
        (address,) = addresses_of(task, [NETWORK])
        while (free := self._status(receiver, self._destination).get("free")) is None:
            time.sleep(POLL_INTERVAL_S)
        sender, _ = self._start(move_key, self._origin, public_key, "pack", address, str(free))
        is_verifying = False
        while True:
            received = self._status(receiver, self._destination)
            sent = self._status(sender, self._origin)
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

    def _start(self, move_key: str, node: Node, key: str, *arguments: str) -> tuple[Service, Task]:
        source = inspect.getsource(helper) + inspect.getsource(copy_program)
        container: ContainerSpec = {
            **container_like(container_of(self._anchor)),
            # A key may contain `{{`, which the swarm would expand in a variable.
            "Command": ["env", f"{helper.KEY_VARIABLE}={key}", "python3", "-c", source, *arguments],
            "Mounts": [holder.mounted(m, read_only=node is self._origin) for m in self._mounts],
            "User": "0",
            "CapabilityAdd": [f"CAP_{name}" for name in _CAPABILITIES],
        }
        spec = single_task_spec(
            f"funker-move-{move_key}-{arguments[0]}",
            ContainerSpec=container,
            Placement={"Constraints": [f"node.id=={node['ID']}"]},
            Networks=[{"Target": NETWORK}],
            Resources=ONE_OFF_RESOURCES,
            LogDriver=LOG_DRIVER,
        )
        spec["Labels"][MOVE_LABEL] = move_key
        # A command that was suspended must not empty a volume that has become a home since.
        service = Services(self._engine).create_for(f"volume.{move_key}", spec)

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
            errors = "; ".join(line for line in lines if not line.startswith("{"))
            reason = errors or error_of(task) or "the node is unavailable"
            raise VolumeUnavailable(f"the copy has failed on {hostname(node)}: {reason}")
        return dict(json.loads(next((x for x in reversed(lines) if x.startswith("{")), "{}")))


def remove_services(engine: Engine, move_key: str) -> None:
    """Remove the services of a move, and wait until none can write any more."""
    for service in engine.api.services(filters={"label": f"{MOVE_LABEL}={move_key}"}):
        is_receiver = service["Spec"]["Name"].endswith("-unpack")
        Services(engine).remove(service, wait=is_receiver, quietly=True)
