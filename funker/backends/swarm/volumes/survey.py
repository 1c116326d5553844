"""Finds out which nodes have a volume, and whether it has files. A manager sees only its own."""

from __future__ import annotations

import functools
import json
from collections.abc import Sequence
from typing import Any, Literal

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, MountSpec, Node, Service
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.service_spec import NO_HEALTH_CHECK
from funker.backends.swarm.services.tasks import is_running
from funker.backends.swarm.temporary_service import NodeOutput, container_like, run_job
from funker.backends.swarm.volumes import guard
from funker.backends.swarm.volumes.driver import Driver

Content = Literal["missing", "empty", "files"]
#: As for `docker ps --filter`.
ContainerFilters = dict[str, list[str]]

#: Prints each volume with the containers outside of the swarm that can write to it, and then `end`.
_LIST = """
import docker, json
api = docker.from_env().api
others = [each for each in api.containers() if "com.docker.swarm.task.id" not in each["Labels"]]
writers = [(m.get("Name"), c["Names"][0][1:]) for c in others for m in c["Mounts"] if m["RW"]]
for volume in api.volumes()["Volumes"] or ():
    own = [writer for name, writer in writers if name == volume["Name"]]
    print(json.dumps({k: volume[k] for k in ("Name", "Driver", "Options")} | {"Writers": own}))
print("end")
"""
#: Ends once no container of the node matches the filters in its argument.
_AWAIT_REMOVAL = """
import docker, json, sys, time
api = docker.from_env().api
while api.containers(all=True, filters=json.loads(sys.argv[1])):
    time.sleep(0.1)
print("end")
"""
#: Prints the size of each volume, in bytes.
_SIZES = """
import docker, json
volumes = docker.from_env().api.df()["Volumes"] or ()
print(json.dumps({each["Name"]: max(0, each["UsageData"]["Size"]) for each in volumes}))
"""
#: Reports nothing in an image without a suitable `find`. An unreadable directory counts as data.
_LOOK = """
find /volumes -quit || exit
first=$(find /volumes -mindepth 2 -print -quit 2>&1)
echo "content: ${first:+files}"
"""
#: Part of the engine's error for a task with a bind mount that its node lacks.
_NO_SUCH_PATH = "bind source path does not exist"


class Survey:
    """Nodes that are unavailable, or can't run a container, are missing from each result."""

    def __init__(
        self, engine: Engine, image: str = "", *, reconciler: Service | None = None
    ) -> None:
        """Without a controller, it uses a former `reconciler`, or `image` to look into a volume."""
        self._engine = engine
        self._image = image
        self._former_reconciler = reconciler

    @functools.cached_property
    def volumes(self) -> dict[str, dict[str, Driver]]:
        """Each node's volumes, by node ID and name. The engine's own node is always present."""
        api = self._engine.api
        own = {api.info()["Swarm"]["NodeID"]: api.volumes()["Volumes"] or ()}
        return {
            node_id: {volume["Name"]: Driver.of_volume(volume) for volume in volumes}
            for node_id, volumes in (own | self._reported).items()
        }

    @property
    def writers(self) -> dict[str, dict[str, list[str]]]:
        """The containers outside of the swarm that can write to a volume, by node ID and volume.

        Empty on a swarm of one node, where no volume can be moved.
        """
        return {
            node_id: {volume["Name"]: volume["Writers"] for volume in volumes}
            for node_id, volumes in self._reported.items()
        }

    @functools.cached_property
    def _reported(self) -> dict[str, list[dict[str, Any]]]:
        nodes = self._engine.api.nodes()
        outputs = self._ask_engines(nodes, _LIST) if len(nodes) > 1 else {}
        return {
            node_id: [json.loads(text) for text in output.lines if text.startswith("{")]
            for node_id, output in outputs.items()
            if output.last_line == "end"
        }

    def expected(self, nodes: Sequence[Node]) -> list[Node]:
        """Return the nodes that ought to respond, because they run the controller's image."""
        anchor = components.services_by_component(self._engine).get("anchor")
        tasks = Services(self._engine).tasks(anchor) if anchor and self._reconciler else []
        running_on = {task["NodeID"] for task in tasks if is_running(task)}
        return [node for node in eligible_nodes({}, nodes) if node["ID"] in running_on]

    def wait_for_removal(self, nodes: Sequence[Node], filters: ContainerFilters) -> set[str]:
        """Wait until the nodes have no such container. Return the IDs of those that confirm it."""
        outputs = self._ask_engines(nodes, _AWAIT_REMOVAL, json.dumps(filters))
        return {node_id for node_id, output in outputs.items() if output.last_line == "end"}

    def sizes(self) -> dict[str, dict[str, int]]:
        """Return the bytes in each volume, by node ID and name."""
        outputs = self._ask_engines(self._engine.api.nodes(), _SIZES)
        lines = {node_id: output.last_line for node_id, output in outputs.items()}
        return {node_id: json.loads(text) for node_id, text in lines.items() if text[:1] == "{"}

    def content(self, mount: MountSpec, nodes: Sequence[Node]) -> dict[str, Content]:
        """Return what each node has, by its ID. Creates the volume only on a single given node."""
        image = container_of(self._reconciler)["Image"] if self._reconciler else self._image
        job: ContainerSpec = {
            "Image": image,
            "Command": ["sh", "-c", _LOOK],
            "Mounts": [guard.mounted(mount)],
            "User": "0",
            "CapabilityDrop": ["ALL"],
            "CapabilityAdd": ["CAP_DAC_OVERRIDE"],
            "ReadOnly": True,
            "Healthcheck": NO_HEALTH_CHECK,
        }
        found: dict[str, Content] = {}
        groups = [nodes]
        if mount.get("Type") != "bind":
            listed = [node for node in nodes if node["ID"] in self.volumes]
            having = [node for node in listed if mount["Source"] in self.volumes[node["ID"]]]
            # Until a node shows otherwise, its volume counts as data.
            found = {node["ID"]: "files" if node in having else "missing" for node in listed}
            groups = [[node] for node in (having if listed or len(nodes) > 1 else nodes)]
        for group in groups if image else ():
            outputs = run_job(self._engine, job, group)
            for node in group:
                output = outputs.get(node["ID"], NodeOutput())
                if output.last_line.startswith("content:"):
                    found[node["ID"]] = "files" if output.last_line.endswith("files") else "empty"
                elif _NO_SUCH_PATH in output.error:
                    found[node["ID"]] = "missing"
        return found

    @functools.cached_property
    def _reconciler(self) -> Service | None:
        return components.services_by_component(self._engine).get(
            "reconciler", self._former_reconciler
        )

    def _ask_engines(self, nodes: Sequence[Node], *program: str) -> dict[str, NodeOutput]:
        """Run a Python program with each node's Docker socket. That needs a controller."""
        if self._reconciler is None:
            return {}
        template = container_of(self._reconciler)
        job: ContainerSpec = {"Command": ["python3", "-c", *program], "Mounts": template["Mounts"]}
        return run_job(self._engine, container_like(template) | job, nodes)
