"""Reads the jobs' volumes on all nodes, and creates an empty store.

A manager's API shows only the manager's own volumes. So each node runs `funker.jobs.volume` once,
in a container like the jobs' own.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from funker.backends.errors import ControllerFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.placement import Node, able, hostname
from funker.backends.swarm.services.temporary_service import run_on_nodes
from funker.progress_log import announce

#: The temporary service that reads the volumes.
NAME = "funker-jobs-volumes"


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsVolume:
    """The jobs' store in a node's volume. The numbers are None if the store couldn't be read."""

    #: The node's ID.
    node: str
    jobs: int | None = None
    #: Jobs that have yet to run.
    open: int | None = None
    #: A Unix time in seconds.
    changed: float = 0.0


def look(
    engine: Engine, jobs: Mapping[str, Any], nodes: Sequence[Node]
) -> dict[str, JobsVolume | None]:
    """Return the store of each node that answered, by node ID. None: the node has no store."""
    announce("looking for jobs on all nodes")
    return _run(engine, jobs, able({}, nodes), [])


def make(engine: Engine, jobs: Mapping[str, Any], node: Node) -> JobsVolume:
    """Create a store on the node unless there is one."""
    announce(f"making the jobs' store on {hostname(node)}")
    if store := _run(engine, jobs, [node], ["--new"]).get(node["ID"]):
        return store
    raise ControllerFailed(
        f"the jobs' store can't be made on {hostname(node)}",
        hint="Read the engine's log on that node, and check whether it can get the controller's "
        "image.",
    )


def _run(
    engine: Engine, jobs: Mapping[str, Any], nodes: Sequence[Node], arguments: Sequence[str]
) -> dict[str, JobsVolume | None]:
    template = jobs["TaskTemplate"]["ContainerSpec"]
    copied = ("Image", "User", "CapabilityDrop", "Mounts")
    container = {
        **{name: template[name] for name in copied},
        "Command": ["python3", "-m", "funker.jobs.volume", *arguments],
        "Init": True,
        "ReadOnly": True,
    }
    outputs = run_on_nodes(engine, NAME, container, nodes, labels=jobs["Labels"])
    return {node: _store(node, text) for node, text in outputs.items() if text.startswith("{")}


def _store(node: str, text: str) -> JobsVolume | None:
    fields = json.loads(text)
    return JobsVolume(node=node, **fields) if fields else None
