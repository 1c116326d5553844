"""Checks before a deploy that all nodes can pull an image, and pre-pulls images before an upgrade.

A node may be unable to reach a registry, or may not trust it. That would only show when a replica
is scheduled on the node, perhaps weeks later and under load. So a global job pulls the image first.
Nodes that already run an image from the same registry are skipped.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterable, Mapping, Sequence

from docker.auth import resolve_repository_name

from funker.backends.errors import ImageMissing, Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec, Task, TaskTemplate
from funker.backends.swarm.services.placement import eligible_nodes, hostname, node_state
from funker.backends.swarm.services.tasks import error_of, has_no_image, state_of
from funker.backends.swarm.services.temporary_service import global_job_spec, poll_tasks, running
from funker.progress_log import report_progress

#: The controller's global service. It runs on every node that can pull the controller's image.
_ANCHOR_SERVICE = "funker_anchor"
#: Timeout of the pull check. A node that is still pulling by then counts as having access.
_CHECK_TIMEOUT_S = 20.0
#: States of tasks whose image hasn't been pulled yet.
_PULLING_STATES = ("new", "pending", "assigned", "accepted", "preparing")
#: The name of the temporary service of `pull_on_nodes`.
_PULL_SERVICE = "funker-pull"
#: How long `pull_on_nodes` waits for all nodes to pull the image.
_PULL_TIMEOUT_S = 600.0


def pull_warning(
    engine: Engine, desired_spec: ServiceSpec, *, local_node_id: str, label: str
) -> str:
    """Return a warning about the nodes that can't pull a service's image, or an empty string.

    `local_node_id` is the node that already has the image. `label` is set on the temporary service.
    """
    template = desired_spec["TaskTemplate"]
    name = str(desired_spec["Name"])
    if "@" not in template["ContainerSpec"]["Image"]:
        return ""
    nodes = engine.api.nodes()
    unverified = {
        node["ID"]: hostname(node)
        for node in eligible_nodes(template, nodes)
        if node["ID"] != local_node_id
    }
    if unverified:
        filters = {"name": [f"{_ANCHOR_SERVICE}.", f"{name}."], "desired-state": "running"}
        for node in nodes_using_registry(template, engine.api.tasks(filters=filters)):
            unverified.pop(node, None)
    if not unverified:
        return ""
    spec = _check_job_spec(
        desired_spec, [node["ID"] for node in nodes if node["ID"] not in unverified], label
    )

    def have_pulled_or_failed(tasks: Sequence[Task]) -> bool:
        return {task.get("NodeID") for task in tasks if state_of(task) not in _PULLING_STATES} >= {
            *unverified
        }

    try:
        with running(engine, spec) as service:
            tasks = poll_tasks(engine, service, have_pulled_or_failed, _CHECK_TIMEOUT_S)
    except Removed:  # by another deploy
        return ""
    problems = {str(task["NodeID"]): error_of(task) for task in tasks if has_no_image(task)}
    if not problems:
        return ""
    names = ", ".join(sorted(unverified[node] for node in problems))
    problem = next(iter(problems.values()))
    return f"no replica can run on {names}, which can't pull the image: {problem}"


def pull_on_nodes(
    engine: Engine, image: str, node_ids: Collection[str], *, labels: Mapping[str, str]
) -> None:
    """Pull an image on these nodes, and wait for all of them that stay up.

    Raises `ImageMissing`. Skips a local image (one without a digest), whose only node has it
    already.
    """
    if "@" not in image or not node_ids:
        return
    nodes = engine.api.nodes()
    names = {node["ID"]: hostname(node) for node in nodes}
    spec = global_job_spec(
        _PULL_SERVICE,
        labels,
        ContainerSpec={"Image": image, "Command": ["true"]},
        Placement={"Constraints": [f"node.id!={node}" for node in names if node not in node_ids]},
    )

    def still_pulling(tasks: Sequence[Task]) -> set[str]:
        available = {node["ID"] for node in engine.api.nodes() if node_state(node) == "ready"}
        done = {task.get("NodeID") for task in tasks if state_of(task) not in _PULLING_STATES}
        return {node for node in node_ids if node in available and node not in done}

    hostnames = ", ".join(sorted(names[node] for node in names if node in node_ids))
    report_progress(f"pulling {image.partition('@')[0]} on {hostnames}")
    with running(engine, spec) as service:
        tasks = poll_tasks(engine, service, lambda tasks: not still_pulling(tasks), _PULL_TIMEOUT_S)
    problems = dict.fromkeys(still_pulling(tasks), f"no result after {_PULL_TIMEOUT_S:g}s")
    problems |= {task["NodeID"]: error_of(task) for task in tasks if state_of(task) == "rejected"}
    if problems:
        failed = ", ".join(sorted(names.get(node, node) for node in problems))
        raise ImageMissing(
            f"{failed} can't pull {image}: {next(iter(problems.values()))}",
            hint="Check that the image is in its registry, that the nodes reach and trust the "
            "registry, and `docker login`. The controller runs as before.",
        )


def nodes_using_registry(template: TaskTemplate, tasks: Iterable[Task]) -> set[str]:
    """Return the IDs of the nodes that run an image from the same registry as `template`."""
    registry = _registry(template)
    return {
        str(task["NodeID"])
        for task in tasks
        if state_of(task) == "running" and _registry(task["Spec"]) == registry
    }


def _registry(template: TaskTemplate) -> str:
    image = str(template["ContainerSpec"]["Image"])
    return str(resolve_repository_name(image)[0]) if "@" in image else ""


def _check_job_spec(
    desired_spec: ServiceSpec, excluded_nodes: Sequence[str], label: str
) -> ServiceSpec:
    """Return the spec of a global job that pulls the image on all nodes but `excluded_nodes`."""
    template = desired_spec["TaskTemplate"]
    placement = (template.get("Placement") or {}).copy()
    exclusions = [f"node.id!={node}" for node in excluded_nodes]
    placement["Constraints"] = [*(placement.get("Constraints") or []), *exclusions]
    return global_job_spec(
        f"funker-reach-{secrets.token_hex(4)}",
        {label: desired_spec["Name"]},
        ContainerSpec={"Image": template["ContainerSpec"]["Image"], "Command": ["true"]},
        Placement=placement,
    )
