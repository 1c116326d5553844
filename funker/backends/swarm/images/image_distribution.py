"""Pulls images on nodes before their replicas need them, with global jobs.

The swarm pulls an image only where it schedules a task. If the registry is down by then, perhaps
with the very node that ran the replica, the replacement can't start. A node that has an image with
the right digest doesn't contact the registry, so a job is quick there.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from funker.backends.errors import BackendError, ImageMissing, Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, ServiceSpec, Task
from funker.backends.swarm.images import node_exclusion
from funker.backends.swarm.services import node_images
from funker.backends.swarm.services.exclusion_label import label_of
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.services.placement import hostname, node_state
from funker.backends.swarm.services.tasks import error_of, state_of
from funker.backends.swarm.temporary_service import (
    ONE_OFF_RESOURCES,
    PREFLIGHT_LABEL,
    global_job_spec,
    poll_tasks,
    running,
)
from funker.progress_log import report_progress, report_warning

#: How long a command waits for nodes to pull functions' images. The reconciler finishes the rest.
COMMAND_TIMEOUT_S = 60.0
#: How long a pull may take if nothing else would finish it.
PULL_TIMEOUT_S = 600.0
#: States of tasks whose image hasn't been pulled yet.
_PULLING_STATES = ("new", "pending", "assigned", "accepted", "preparing")
#: States of tasks that have got past the pull. A task fails if its image has no `true`.
_PULLED_STATES = ("ready", "starting", "running", "complete", "failed")
#: The name of the temporary service of `pull_on_nodes`.
_PULL_SERVICE = "funker-pull"


class PullResult(NamedTuple):
    """The outcome of a pull, by node ID. Nodes that went down meanwhile are omitted."""

    pulled: frozenset[str] = frozenset()
    #: The error of each node that can't pull the image.
    failed: Mapping[str, str] = {}
    #: The nodes that were still pulling at the timeout.
    unfinished: frozenset[str] = frozenset()


def distribute(
    engine: Engine,
    function: ServiceSpec,
    *,
    timeout_s: float = COMMAND_TIMEOUT_S,
    only_missing: bool = False,
) -> tuple[str, ...]:
    """Pull a function's image on all nodes that may run it, and warn of those that don't get it.

    With `only_missing`, skips the nodes that are known to have the image. If some nodes can't pull
    it, adds the constraint that excludes them to `function`, which the caller may then write.
    """
    nodes = engine.api.nodes()
    select = node_images.nodes_without_image if only_missing else node_images.nodes_needing_image
    if not (targets := select(function["TaskTemplate"], nodes)):
        return ()
    report_progress(f"{function['Name']}: pulling the image on {_names(targets)}")
    result = pull_for_function(engine, function, targets, timeout_s=timeout_s)
    warnings = []
    if failed := [node for node in targets if node["ID"] in result.failed]:
        node_exclusion.exclude_from_new_version(engine, function, result.failed.keys())
        reason = result.failed[failed[0]["ID"]]
        warnings.append(
            f"no replica can run on {_names(failed)}, which can't pull the image: {reason}"
        )
    if slow := [node for node in targets if node["ID"] in result.unfinished]:
        warnings.append(
            f"the image hasn't arrived on {_names(slow)} yet: `funker nodes` shows when it has"
        )
    return tuple(warnings)


def distribute_missing(engine: Engine) -> None:
    """Pull the images that nodes lack, with this machine's logins. Problems are only warnings."""
    deadline = time.monotonic() + COMMAND_TIMEOUT_S
    try:
        with engine.errors():
            if len(engine.api.nodes()) < 2:
                return
            for service in Services(engine).functions():
                if (remaining_s := deadline - time.monotonic()) <= 0:
                    return
                spec = service["Spec"]
                for warning in distribute(engine, spec, timeout_s=remaining_s, only_missing=True):
                    report_warning(f"{spec['Name']}: {warning}")
    except BackendError as error:
        report_warning(f"can't pull the functions' images on all nodes: {error.message}")


def pull_for_function(
    engine: Engine,
    function: ServiceSpec,
    nodes: Collection[Node],
    *,
    timeout_s: float,
    labels: Mapping[str, str] = {},
) -> PullResult:
    """Pull a function's image on these nodes, and record which of them have it.

    The job has the label of a preflight and `labels`, so a leftover is removed like a preflight.
    """
    image = function["TaskTemplate"]["ContainerSpec"]["Image"]
    name = f"funker-reach-{secrets.token_hex(4)}"
    node_ids = {node["ID"] for node in nodes}
    labels = {**labels, PREFLIGHT_LABEL: function["Name"]}
    try:
        result = _pull(engine, name, image, node_ids, labels=labels, timeout_s=timeout_s)
    except Removed:  # by another deploy of the function
        return PullResult()
    for node_id in result.pulled:
        node_images.add(engine, node_id, image)
        node_exclusion.lift(engine, node_id, [label_of(function)])
    for node_id in result.failed:
        node_images.discard(engine, node_id, [image])
    return result


def pull_on_nodes(engine: Engine, image: str, node_ids: Collection[str]) -> None:
    """Pull an image of the controller on these nodes, and wait for all of them that stay up.

    Raises `ImageMissing`. Skips a local image (one without a digest), whose only node has it
    already.
    """
    if "@" not in image or not node_ids:
        return
    nodes = [node for node in engine.api.nodes() if node["ID"] in node_ids]
    report_progress(f"pulling {image.partition('@')[0]} on {_names(nodes)}")
    labels = {STACK_LABEL: STACK}
    result = _pull(engine, _PULL_SERVICE, image, node_ids, labels=labels, timeout_s=PULL_TIMEOUT_S)
    problems = dict.fromkeys(result.unfinished, f"no result after {PULL_TIMEOUT_S:g}s")
    problems |= result.failed
    if problems:
        failed = _names([node for node in nodes if node["ID"] in problems])
        raise ImageMissing(
            f"{failed} can't pull {image}: {next(iter(problems.values()))}",
            hint="Check that the image is in its registry, that the nodes reach and trust the "
            "registry, and `docker login`. If other nodes can pull it, you can also drain these.",
        )


def _pull(
    engine: Engine,
    name: str,
    image: str,
    node_ids: Collection[str],
    *,
    labels: Mapping[str, str],
    timeout_s: float,
) -> PullResult:
    others = [node["ID"] for node in engine.api.nodes() if node["ID"] not in node_ids]
    spec = global_job_spec(
        name,
        labels,
        # `true` is a program of the image, so it gets no more privileges than a replica.
        ContainerSpec={
            "Image": image,
            "Command": ["true"],
            "User": "65534:65534",
            "ReadOnly": True,
            "CapabilityDrop": ["ALL"],
        },
        Placement={"Constraints": [f"node.id!={node_id}" for node_id in others]},
        Resources=ONE_OFF_RESOURCES,
    )

    def still_pulling(tasks: Sequence[Task]) -> frozenset[str]:
        available = {node["ID"] for node in engine.api.nodes() if node_state(node) == "ready"}
        done = {task.get("NodeID") for task in tasks if state_of(task) not in _PULLING_STATES}
        return frozenset(available.intersection(node_ids) - done)

    with running(engine, spec) as service:
        tasks = poll_tasks(engine, service, lambda tasks: not still_pulling(tasks), timeout_s)
    tasks = [task for task in tasks if task.get("NodeID") in node_ids]  # a node may have joined
    return PullResult(
        pulled=frozenset(task["NodeID"] for task in tasks if state_of(task) in _PULLED_STATES),
        failed={task["NodeID"]: error_of(task) for task in tasks if state_of(task) == "rejected"},
        unfinished=still_pulling(tasks),
    )


def _names(nodes: Collection[Node]) -> str:
    return ", ".join(sorted(map(hostname, nodes)))
