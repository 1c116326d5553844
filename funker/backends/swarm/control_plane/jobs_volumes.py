"""Inspects the job store's volume on every node, and creates an empty store.

A manager's API only lists its own volumes. So each node runs `funker.jobs.volume` once, in a
container with the job service's image, user and mounts.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass

from funker.backends.errors import ControllerFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Node, ServiceSpec
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.temporary_service import container_like, run_on_nodes
from funker.progress_log import report_progress

#: The name of the temporary service that inspects the volumes.
NAME = "funker-jobs-volumes"


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsVolume:
    """The job store in a node's volume. The counts are None if the store couldn't be read.

    The field names match the JSON that `funker.jobs.volume` prints.
    """

    #: The node's ID.
    node: str
    jobs: int | None = None
    #: The number of unfinished jobs.
    open: int | None = None
    #: The time of the last modification, in Unix seconds.
    changed: float = 0.0


def inspect_all(
    engine: Engine, jobs: ServiceSpec, nodes: Sequence[Node]
) -> dict[str, JobsVolume | None]:
    """Return the store of each node that responded, by node ID. None if a node has no store."""
    report_progress("looking for jobs on all nodes")
    return _run(engine, jobs, eligible_nodes({}, nodes), [])


def create_store(engine: Engine, jobs: ServiceSpec, node: Node) -> JobsVolume:
    """Create an empty store on the node, unless it has one."""
    report_progress(f"making the jobs' store on {hostname(node)}")
    if store := _run(engine, jobs, [node], ["--new"]).get(node["ID"]):
        return store
    raise ControllerFailed(
        f"the jobs' store can't be made on {hostname(node)}",
        hint="Read the engine's log on that node, and check whether it can get the controller's "
        "image.",
    )


def _run(
    engine: Engine, jobs: ServiceSpec, nodes: Sequence[Node], arguments: Sequence[str]
) -> dict[str, JobsVolume | None]:
    template = jobs["TaskTemplate"]["ContainerSpec"]
    container: ContainerSpec = {
        **container_like(template),
        "Command": ["python3", "-m", "funker.jobs.volume", *arguments],
        "Mounts": template["Mounts"],
    }
    outputs = run_on_nodes(engine, NAME, container, nodes, labels=jobs["Labels"])
    return {node: _store(node, text) for node, text in outputs.items() if text.startswith("{")}


def _store(node: str, text: str) -> JobsVolume | None:
    fields = json.loads(text)
    return JobsVolume(node=node, **fields) if fields else None
