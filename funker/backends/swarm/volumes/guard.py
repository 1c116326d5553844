"""An idle task on each node that mounts its volumes, so that no prune takes them during sleep.

It prints each volume's stamp: the inode and the birth time of its directory. A guard is never
updated, because its stopped containers would keep their volumes. Another service replaces it.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable
from http import HTTPStatus

import docker.errors

from funker.backends.errors import BackendError, NameTaken
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Service, ServiceSpec, Task
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.components import GUARD_LABEL
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_reader import container_of, stack_of
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.record import key_of

#: The prefix of the services' names, and the name of their network.
NAME = "funker-volumes"
#: Ends the stamp on a file system that has no birth times.
NO_BIRTH_TIME = ".0"
#: A volume that isn't in Docker's own directory was created with options, and has no stamp.
_SCRIPT = """cd /volumes && for name in *; do
  echo "$name $(grep -qF "/_data /volumes/$name " /proc/self/mountinfo && stat -c %i.%W "$name")"
done && exec sleep infinity"""


def is_prunable(mount: MountSpec) -> bool:
    """Whether it is a volume without a driver or options. A prune spares the others."""
    return mount.get("Type") != "bind" and Driver.of_mount(mount) == Driver()


def is_template(source: str) -> bool:
    """Whether Docker fills in the name for each task, as in `data-{{.Task.Slot}}`."""
    return "{{" in source


def is_plain(mount: MountSpec) -> bool:
    """Whether it is a volume with a fixed name and no options."""
    return is_prunable(mount) and not is_template(mount["Source"])


def mounted(mount: MountSpec, *, read_only: bool = True) -> MountSpec:
    """Return the mount at `/volumes/NAME`. It creates the same volume as the original would."""
    own: MountSpec = {"Type": "bind", "Source": mount["Source"], "ReadOnly": read_only}
    if mount.get("Type") == "bind":
        return {**own, "Target": "/volumes/path"}
    own["VolumeOptions"] = {**(mount.get("VolumeOptions") or {}), "NoCopy": True}
    own["VolumeOptions"].pop("Subpath", None)
    return {**own, "Type": "volume", "Target": f"/volumes/{mount['Source']}"}


def service_spec(anchor: Service, node_id: str, mounts: Iterable[MountSpec]) -> ServiceSpec:
    """Return a guard with the controller's image. Its name depends on all that can differ."""
    image = container_of(anchor)["Image"]
    mounts = sorted(mounts, key=lambda mount: mount["Source"])
    identity = json.dumps([node_id, image, [mount["Source"] for mount in mounts]])
    return {
        "Name": f"{NAME}-{key_of(identity)}",
        "Labels": {STACK_LABEL: stack_of(anchor), GUARD_LABEL: node_id},
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "dnsrr"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image,
                "Command": ["sh", "-c", _SCRIPT],
                "Mounts": [*map(mounted, mounts)],
                "User": "65534:65534",
                "CapabilityDrop": ["ALL"],
                "Privileges": {"NoNewPrivileges": True},
                "ReadOnly": True,
                "Init": True,
            },
            "Networks": [{"Target": NAME}],
            "Placement": {"Constraints": [f"node.id=={node_id}"]},
            "LogDriver": LOG_DRIVER,
        },
    }


def create(engine: Engine, spec: ServiceSpec) -> None:
    # A service can't use the network `none`, and a swarm's bridge network rejects all tasks after a
    # reboot. This one leads nowhere, and has only guards, which don't listen.
    labels = {STACK_LABEL: spec["Labels"][STACK_LABEL]}
    try:
        engine.api.create_network(NAME, driver="overlay", internal=True, labels=labels)
    except docker.errors.APIError as error:
        if error.status_code != HTTPStatus.CONFLICT:
            raise
    with contextlib.suppress(NameTaken):  # another client has created the same
        Services(engine).create(spec)


def read_stamps(engine: Engine, guard: Service, task: Task) -> dict[str, str]:
    """Return a task's stamps by volume. Empty until it has printed all of them."""
    lines = []
    with contextlib.suppress(BackendError):  # it was just replaced, or its node is cut off
        lines = [*logs.read(engine, guard, follow=False, tail=None, since=None)]
    own = (line.text for line in lines if line.task == task["ID"] and line.stream == "stdout")
    stamps = {name: stamp for name, _, stamp in (text.partition(" ") for text in own)}
    return stamps if len(stamps) == len(container_of(guard)["Mounts"]) else {}


def services(engine: Engine) -> list[Service]:
    with engine.errors():
        return [*engine.api.services(filters={"label": GUARD_LABEL})]
