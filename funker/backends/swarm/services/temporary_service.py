"""Runs a service for a moment: a trial, a check of the nodes, or a program on each node.

A manager's API doesn't show which images, ports and volumes another node has, and never the content
of a secret. A task on that node can tell.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import Node
from funker.backends.swarm.services.service_reader import Service, labels_of, stack_of
from funker.backends.swarm.services.tasks import OVER, PATIENCE, POLL, Task, state_of
from funker.spec.parse.values import MAX_NAME

#: For programs that run once: 256 MiB of memory.
FEW_RESOURCES = {"Limits": {"MemoryBytes": 256 * 2**20}}


@contextlib.contextmanager
def running(engine: Engine, spec: dict[str, Any], *, wait: bool = False) -> Iterator[Service]:
    """Create a service, and remove it at the end, even after an error.

    Also removes the service that a killed command has left under this name. If a user's service
    has the name, see `own_name`. With `wait`, each removal lasts until the containers have stopped.
    """
    services = Services(engine)
    name = own_name(engine, spec)

    def remove() -> None:
        if service := services.named(name):
            services.remove(service, wait=wait, quietly=True)

    remove()
    services.create({**spec, "Name": name})
    try:
        yield services.existing(name)
    finally:
        remove()


def own_name(engine: Engine, spec: Mapping[str, Any]) -> str:
    """Return the first of the spec's name, `NAME-2`, ... that no user's service has.

    A leftover temporary service has the spec's labels, or the label of the controller's stack.
    The services of users' stacks are named `STACK_SERVICE`, so they are never candidates.
    """
    name = str(spec["Name"])
    number = 1
    while (service := Services(engine).named(name)) is not None:
        if stack_of(service) or (spec["Labels"] and labels_of(service) == spec["Labels"]):
            break
        number += 1
        name = f"{spec['Name'][: MAX_NAME - len(str(number)) - 1]}-{number}"
    return name


def tasks_when(
    engine: Engine, service: Service, is_done: Callable[[Sequence[Task]], bool], seconds: float
) -> list[Task]:
    """Return the service's tasks when they are done, or after `seconds`."""
    give_up = time.monotonic() + seconds
    while True:
        time.sleep(POLL)  # the swarm sends no events about tasks
        tasks = Services(engine).tasks(service)
        if is_done(tasks) or time.monotonic() > give_up:
            return tasks


def once_per_node(name: str, labels: Mapping[str, str], **template: Any) -> dict[str, Any]:
    """Return the spec of a service that runs a container once on each node.

    `template` has the fields of its `TaskTemplate`. The `Placement` limits the nodes.
    """
    template["RestartPolicy"] = {"Condition": "none"}
    return {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": template,
        "Mode": {"GlobalJob": {}},
    }


def run_on_nodes(
    engine: Engine,
    name: str,
    container: Mapping[str, Any],
    nodes: Sequence[Node],
    *,
    labels: Mapping[str, str],
) -> dict[str, str]:
    """Run a container once on one node, or on all nodes.

    Returns the last line that each of the `nodes` has printed, by the node's ID. Nodes without
    output are missing.
    """
    only = f"node.id=={nodes[0]['ID']}" if len(nodes) == 1 else "node.platform.os==linux"
    spec = once_per_node(
        name,
        labels,
        ContainerSpec=container,
        Placement={"Constraints": [only]},
        Resources=FEW_RESOURCES,
        # The output must be readable, whatever the engine's default log driver is.
        LogDriver={"Name": "json-file"},
    )

    def have_ended(tasks: Sequence[Task]) -> bool:
        ended = {task.get("NodeID") for task in tasks if state_of(task) in OVER}
        return ended >= {node["ID"] for node in nodes}

    with running(engine, spec) as service:
        tasks = tasks_when(engine, service, have_ended, PATIENCE)
        places = {task["ID"]: str(task.get("NodeID") or "") for task in tasks}
        lines = logs.read(engine, service, follow=False, tail=None, since=None)
        return {places[line.task]: line.text for line in lines if line.task in places}
