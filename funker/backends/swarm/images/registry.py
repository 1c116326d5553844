"""Checks and cleans up the built-in registry, with a job that mounts its volume."""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple, Self

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Node, Service, Task
from funker.backends.swarm.images import node_jobs
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import node_state
from funker.backends.swarm.services.service_reader import container_of, stack_of, variables_of
from funker.backends.swarm.services.tasks import state_of
from funker.backends.swarm.temporary_service import MANUAL_BACKUP, SCHEDULED_BACKUP
from funker.images.plan import TAG_DIGITS
from funker.images.unused_images import hashes, retention_s
from funker.protocol import pause
from funker.telemetry.disk_space import DiskSpace

_PROGRAM = "funker.images.registry_storage"
_ROOT = "/var/lib/registry"
#: The variable with which compose.registry.yaml turns off the registry's blob cache.
_NO_CACHE = "REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR=none"
#: The hashes are part of a service spec, which has a size limit.
_MAX_NEEDED_HASHES = 35_000
#: Matches a reference to an image in the registry. The groups are its repository and short digest.
_REFERENCE = re.compile(
    rf"{re.escape(components.BUILTIN_REGISTRY)}/([^:@]+)(?::[^@]+)?@sha256:(\w{{{TAG_DIGITS}}})"
)


def is_in_registry(image: str) -> bool:
    return _REFERENCE.match(image) is not None


class Registry(NamedTuple):
    """The running registry. Methods may raise `BackendError`, or Docker's errors."""

    engine: Engine
    reconciler: Service
    task: Task
    node: Node

    @classmethod
    def find(cls, engine: Engine, controller: Mapping[str, Service]) -> Self | None:
        """Return None if the registry doesn't run now. `controller` has services by component."""
        for task in Services(engine).tasks(controller["registry"]):
            if state_of(task) == "running" and task["DesiredState"] == "running":
                node = engine.api.inspect_node(task["NodeID"])
                if node_state(node) == "ready":
                    return cls(engine, controller["reconciler"], task, node)
        return None

    def check(self, images: Collection[str]) -> tuple[DiskSpace, set[str]]:
        """Return the space of the registry's disk, and those of the images that are missing."""
        matches = [match for image in images if (match := _REFERENCE.match(image))]
        result = self._run("check", [f"{match[1]}@{match[2]}" for match in matches])
        return DiskSpace(**result["space"]), {matches[index].string for index in result["missing"]}

    def collect(self) -> dict[str, int] | None:
        """Remove unused images, and return `images` and `freed_bytes`.

        Returns None, and removes nothing, during a backup or while the controller is paused.
        """
        if _NO_CACHE not in self.task["Spec"]["ContainerSpec"]["Env"]:
            raise BackendError(
                "the registry has a blob cache, so no image can be removed safely",
                hint="Update it with `funker up`, or with the current compose.registry.yaml.",
            )
        variables = variables_of(self.reconciler["Spec"])
        services: list[Service] = self.engine.api.services()
        if pause.is_paused(variables) or any(map(self._belongs_to_backup, services)):
            return None
        # Services have their previous spec, too. Configs have the versions and the saved settings.
        needed = hashes(json.dumps(services))
        for config in self.engine.api.configs():
            needed |= hashes(b64decode(config["Spec"].get("Data") or "").decode(errors="replace"))
        if len(needed) > _MAX_NEEDED_HASHES:
            raise BackendError(f"more than {_MAX_NEEDED_HASHES} images are in use")
        return self._run("collect", [str(retention_s(variables)), *sorted(needed)])

    def _belongs_to_backup(self, service: Service) -> bool:
        name: str = service["Spec"]["Name"]
        return bool(stack_of(service)) and name.startswith((MANUAL_BACKUP, SCHEDULED_BACKUP))

    def _run(self, command: str, arguments: Sequence[str]) -> dict[str, Any]:
        mounts: list[MountSpec] = [
            {**mount, "ReadOnly": command == "check"}
            for mount in container_of({"Spec": {"TaskTemplate": self.task["Spec"]}})["Mounts"]
            if mount["Target"] == _ROOT
        ]
        program = [_PROGRAM, command, _ROOT, *arguments]
        return node_jobs.run(self.engine, self.reconciler, self.node, program, mounts)
