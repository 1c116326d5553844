"""Keeps a component on its nodes while the swarm replaces its containers.

The old container still has its port when the swarm schedules the new one, so the swarm prefers
another node. That would change the address in DNS records and key files. The stack files give such
components the constraint `node.labels.funker.avoid.PART!=true`, and all other nodes have that label
during the update.

A temporary constraint wouldn't do: after its removal, the tasks' placement differs from the
service's, and the swarm then ignores a change of ports.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import docker.errors

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.placement import Node, able
from funker.backends.swarm.services.service_reader import replicas_wanted
from funker.backends.swarm.services.tasks import Task, state_of

#: Components with an address that clients know, or with a volume on their node.
PARTS = ("router", "gateway", "caddy", "registry")

_PREFIX = "funker.avoid."
#: Attempts to write a node that the swarm changes at the same time.
_ATTEMPTS = 5


def constraint(part: str) -> str:
    return f"node.labels.{_PREFIX}{part}!=true"


def choose(
    spec: Mapping[str, Any], tasks: Sequence[Task], nodes: Sequence[Node], taken: Collection[str]
) -> set[str]:
    """Return the IDs of the nodes for the replicas of `spec`. Empty: the swarm chooses. Pure.

    Replicas stay where they run, unless the spec excludes the node or another program has the port
    there (`taken`). Each further replica gets one more node.
    """
    fitting = [node["ID"] for node in able(spec["TaskTemplate"], nodes) if node["ID"] not in taken]
    staying = [
        str(task["NodeID"])
        for task in tasks
        if state_of(task) == task.get("DesiredState") == "running" and task["NodeID"] in fitting
    ]
    if not staying:
        return set()
    missing = max(0, (replicas_wanted(spec) or 0) - len(staying))
    others = [node for node in fitting if node not in staying]
    return {*staying, *others[:missing]}


@contextlib.contextmanager
def holding(engine: Engine, part: str, chosen: Collection[str]) -> Iterator[None]:
    """Let new replicas of a component start only on the `chosen` nodes, or anywhere without any."""
    label = f"{_PREFIX}{part}"
    others = [node for node in engine.api.nodes() if chosen and node["ID"] not in chosen]
    try:
        for node in others:
            _relabel(engine, node["ID"], add=label)
        yield
    finally:
        if others:
            release(engine)


def release(engine: Engine) -> None:
    """End all holds, also those that a killed `funker up` has left."""
    for node in engine.api.nodes():
        if any(name.startswith(_PREFIX) for name in node["Spec"].get("Labels") or {}):
            _relabel(engine, node["ID"])


def _relabel(engine: Engine, identity: str, *, add: str = "") -> None:
    """Replace the labels of holds on a node."""
    for attempt in itertools.count(1):
        try:
            node = engine.api.inspect_node(identity)
            present = node["Spec"].get("Labels") or {}
            labels = {name: it for name, it in present.items() if not name.startswith(_PREFIX)}
            if add:
                labels[add] = "true"
            spec = {**node["Spec"], "Labels": labels}
            engine.api.update_node(identity, node["Version"]["Index"], spec)
        except docker.errors.NotFound:  # the node has left the swarm
            pass
        except docker.errors.APIError as error:
            if "out of sequence" in str(error.explanation) and attempt < _ATTEMPTS:
                continue
            raise
        return
