"""Keeps a function's replicas off the nodes that can't get its image, while another node has it.

The swarm's scheduler doesn't know which nodes have an image, and prefers the emptiest node, which
is the one that was pruned. It tries another only after five rejected tasks, and it starts counting
again whenever the service is scaled.

Invariants:

- A failed pull only excludes a node if a missing login can't be the cause: the reconciler may lack
  the login that the function's service has.
- A node that runs a replica of the image isn't excluded, because the swarm would stop the replica.
- An exclusion ends when the node has the image, when no other node has it, or after `MAX_AGE_S`.

Adding the constraint restarts no replica on other nodes, and lifting an exclusion only changes the
node. See `services.exclusion_label`.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Mapping, Sequence

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services import node_images, node_labels
from funker.backends.swarm.services.exclusion_label import (
    constraint_of,
    label_of,
    labels_on,
)
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import add_constraint, eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.tasks import has_no_image, has_started, state_of

log = logging.getLogger(__name__)

#: After this long, the swarm may try the node again. Without a login, the reconciler can't.
MAX_AGE_S = 600.0


def rejecting_nodes(image: str, tasks: Iterable[Task], handled: Collection[str]) -> set[str]:
    """Return the IDs of the nodes whose tasks show that they lack the image. Pure.

    Skips the rejected tasks whose IDs are in `handled`.
    """
    lacking: set[str] = set()
    in_use: set[str] = set()
    for task in sorted(tasks, key=lambda task: task["CreatedAt"]):
        if task["Spec"]["ContainerSpec"]["Image"] != image:
            continue
        node_id = task.get("NodeID", "")
        if has_no_image(task):
            if task["ID"] not in handled:
                lacking.add(node_id)
        elif has_started(task):
            lacking.discard(node_id)
            if state_of(task) == "running":
                in_use.add(node_id)
    return lacking - in_use


def has_other_node(function: ServiceSpec, nodes: Sequence[Node], lacking: Collection[str]) -> bool:
    """Whether an eligible node that isn't in `lacking` is known to have the image. Pure."""
    template = function["TaskTemplate"]
    return any(
        node["ID"] not in lacking
        and node_images.has_image(node, template["ContainerSpec"]["Image"])
        for node in eligible_nodes(template, nodes)
    )


def is_obsolete(function: ServiceSpec, node: Node, nodes: Sequence[Node]) -> bool:
    """Whether excluding the node no longer helps the function. Pure."""
    image = function["TaskTemplate"]["ContainerSpec"]["Image"]
    return node_images.has_image(node, image) or not has_other_node(function, nodes, ())


def exclude(engine: Engine, function: ServiceSpec, node_ids: Collection[str]) -> bool:
    """Label the nodes if another one has the image, and return whether they are labelled.

    The caller adds the constraint to the service.
    """
    if not node_ids or not has_other_node(function, engine.api.nodes(), node_ids):
        return False
    for node_id in node_ids:
        node_labels.update(engine, node_id, lambda labels: {**labels, label_of(function): "true"})
    return True


def exclude_from_new_version(
    engine: Engine, function: ServiceSpec, node_ids: Collection[str]
) -> None:
    """Exclude the nodes, and add the constraint to a spec that is yet to be written."""
    if exclude(engine, function, node_ids):
        add_constraint(function, constraint_of(function))


def exclude_from_service(engine: Engine, service: Service, node_ids: Collection[str]) -> None:
    """Exclude the nodes, and add the constraint to the service."""
    # The label comes first. Otherwise the swarm would also stop the replicas of an older version on
    # the node, without waiting for their replacements.
    if exclude(engine, service["Spec"], node_ids):
        Services(engine).add_constraint(service, constraint_of(service["Spec"]))


def is_excluded(function: ServiceSpec, node: Node) -> bool:
    """Whether the node has the label, and the spec has the constraint. Pure."""
    constraints = (function["TaskTemplate"].get("Placement") or {}).get("Constraints") or []
    return label_of(function) in labels_on(node) and constraint_of(function) in constraints


def lift(engine: Engine, node_id: str, unwanted: Collection[str]) -> None:
    """Remove these exclusion labels from a node."""

    def without(labels: Mapping[str, str]) -> dict[str, str]:
        return {name: value for name, value in labels.items() if name not in unwanted}

    if unwanted:
        node_labels.update(engine, node_id, without)


def lift_all(engine: Engine) -> None:
    for node in engine.api.nodes():
        lift(engine, node["ID"], labels_on(node))


class Rejections:
    """Reacts to tasks that nodes have rejected for a missing image. Raises Docker's errors."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: The IDs of the rejected tasks that were handled, by function.
        self._handled: dict[str, set[str]] = {}

    def keep_only(self, functions: Collection[str]) -> None:
        self._handled = {name: ids for name, ids in self._handled.items() if name in functions}

    def handle(self, service: Service, tasks: Sequence[Task]) -> Sequence[Task]:
        """Correct the nodes' image inventory, and exclude them if another node has the image.

        Returns the tasks without the rejections of excluded nodes, which are no failures of the
        function.
        """
        spec, image = service["Spec"], container_of(service)["Image"]
        rejected = {task["ID"] for task in tasks if has_no_image(task)}
        if not rejected or "@" not in image:
            return tasks
        lacking = rejecting_nodes(image, tasks, self._handled.get(spec["Name"], ()))
        for node_id in lacking:
            node_images.discard(self._engine, node_id, [image])
        exclude_from_service(self._engine, service, lacking)
        self._handled[spec["Name"]] = rejected
        excluded = {
            node["ID"]: hostname(node)
            for node in self._engine.api.nodes()
            if label_of(spec) in labels_on(node)
        }
        for node_id in lacking & excluded.keys():
            log.warning("%s avoids %s, which can't get its image", spec["Name"], excluded[node_id])
        return [
            task for task in tasks if not (task["ID"] in rejected and task["NodeID"] in excluded)
        ]


class Expiry:
    """Lifts the exclusions that are obsolete or old. Raises Docker's errors."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: The monotonic time at which each exclusion was first seen, by node ID and label.
        self._seen_at: dict[tuple[str, str], float] = {}

    def check(self, services: Iterable[Service], nodes: Sequence[Node], now: float) -> None:
        # A label without a function may belong to a deploy in progress, so only its age counts.
        functions = {label_of(service["Spec"]): service["Spec"] for service in services}
        seen_at = {}
        for node in nodes:
            ended = set()
            for label in labels_on(node):
                since = self._seen_at.get((node["ID"], label), now)
                function = functions.get(label)
                if now >= since + MAX_AGE_S or (function and is_obsolete(function, node, nodes)):
                    ended.add(label)
                else:
                    seen_at[node["ID"], label] = since
            lift(self._engine, node["ID"], ended)
        self._seen_at = seen_at
