"""Detects missing images and a nearly full registry, and removes the registry's unused images.

Invariant: only a response changes a finding. While a node or the registry is unreachable, its last
findings remain, and it gets no new ones.

An image that a node has lost is removed from the node's label, and the puller pulls it again.
The label is no finding: it is emptied if it can't be verified, and the puller refills it.

Images in other registries aren't checked: that needs a login, and counts towards their rate limits.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterator, Mapping, Sequence, Set
from functools import partial
from typing import NamedTuple

from funker.backends.controllers import Action
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.images import node_jobs
from funker.backends.swarm.images.error_log import ErrorLog
from funker.backends.swarm.images.registry import Registry, is_in_registry
from funker.backends.swarm.services import node_images
from funker.backends.swarm.services.placement import hostname, matching_nodes, node_state
from funker.backends.swarm.services.service_reader import container_of, labels_of
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.images.missing_images import is_missing
from funker.protocol.conditions import Condition
from funker.spec.labels import UNPUSHED_LABEL
from funker.telemetry import disk_space

log = logging.getLogger(__name__)

#: Interval between checks of the registry and of other nodes. Each check starts a container.
CHECK_INTERVAL_S = 300.0
#: The shorter interval while there is a problem, and the delay until the first check.
RECHECK_INTERVAL_S = 60.0
#: How long a node's list of images is trusted if the node stays available, but can't be checked.
MAX_UNVERIFIED_S = 900.0
#: Interval between cleanups of the registry.
COLLECT_INTERVAL_S = 3600.0
#: Delay from startup until the first cleanup.
FIRST_COLLECT_DELAY_S = 600.0
#: Minimum interval between checks of this node. Pruning causes an event for each image.
_DEBOUNCE_S = 2.0
#: Interval between searches for nodes that have returned.
_TICK_S = 10.0
#: The filter for the engine's events after which this node is checked.
IMAGE_EVENTS = {"type": ["image"], "event": ["delete"]}


class _Use(NamedTuple):
    """A function's image, and where its replicas get it."""

    image: str
    #: The ID of the only node that may run the function. Empty if there are several.
    node_id: str

    @property
    def is_local(self) -> bool:
        """Whether the image is given by its ID, so that no node can pull it."""
        return self.image.startswith("sha256:")


class StorageMonitor:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: From the latest snapshot, because a check may take minutes.
        self._services: Mapping[str, Service] = {}
        self._controller: Mapping[str, Service] = {}
        #: `SwarmSnapshot.image_events` at the last check of this node. None if another is due.
        self._checked_events: int | None = None
        self._checked_elsewhere_at = time.monotonic() - CHECK_INTERVAL_S + RECHECK_INTERVAL_S
        self._collect_at = time.monotonic() + FIRST_COLLECT_DELAY_S
        #: The names of the places that lack an image, by the function and its image.
        self._missing_here: Mapping[tuple[str, str], str] = {}
        self._missing_elsewhere: Mapping[tuple[str, str], str] = {}
        self._is_registry_full = False
        self._errors = ErrorLog(engine)
        self._unused_images = node_images.Expiry(engine)
        self._local_node_id = ""
        self._nodes: Mapping[str, Node] = {}
        #: The IDs of the nodes that were unavailable, and haven't been checked since.
        self._absent: set[str] = set()
        #: When each other node's list of images was last verified or emptied, by node ID.
        self._verified_at: dict[str, float] = {}

    def reconcile(self, snapshot: SwarmSnapshot) -> list[Action | Condition]:
        self._services, self._controller = snapshot.functions, snapshot.controller
        interval_s = _TICK_S if snapshot.image_events == self._checked_events else _DEBOUNCE_S
        check = Action("check the storage", partial(self._check, snapshot), interval_s, _DEBOUNCE_S)
        return [check, *self.conditions(), *self._unpushed_functions()]

    def _unpushed_functions(self) -> Iterator[Condition]:
        """Report the functions that a failed push keeps from running on the other nodes."""
        nodes = self._nodes
        if len(nodes) < 2:
            return
        for name, service in sorted(self._services.items()):
            if UNPUSHED_LABEL in labels_of(service) and "@" not in container_of(service)["Image"]:
                homes = matching_nodes(service["Spec"]["TaskTemplate"], nodes.values())
                node = hostname(homes[0]) if len(homes) == 1 else "one node"
                message = f"Runs only on {node}, because its push failed. Deploy it again"
                yield Condition("bad", "unpushed", message, subject=name)

    def conditions(self) -> list[Condition]:
        services = self._services
        missing = {**self._missing_elsewhere, **self._missing_here}
        reports = [
            Condition("note", "image", f"its image is gone from {place}. Deploy it again", "", name)
            for (name, image), place in sorted(missing.items())
            if name in services and container_of(services[name])["Image"] == image
        ]
        if self._is_registry_full:
            reports.append(disk_space.REGISTRY_FULL)
        return reports

    def _check(self, snapshot: SwarmSnapshot) -> None:
        """Run the checks that are due."""
        if snapshot.image_events != self._checked_events:
            with self._errors.attempt("check the images of this node"):
                self.check_this_node()
                self._checked_events = snapshot.image_events
        self.check_returned_nodes(snapshot.nodes)
        if time.monotonic() >= self._collect_at:
            self.collect()
            self._collect_at = time.monotonic() + COLLECT_INTERVAL_S
        interval_s = RECHECK_INTERVAL_S if self.conditions() else CHECK_INTERVAL_S
        if time.monotonic() >= self._checked_elsewhere_at + interval_s:
            known = self._missing_elsewhere.keys()
            self.check_elsewhere()
            if self._missing_elsewhere.keys() - known:
                self._collect_at = 0.0  # restores an image that was deployed during its removal
            self._checked_events = None  # an image may have been loaded again, or be unused by now
            self._checked_elsewhere_at = time.monotonic()

    def check_this_node(self) -> None:
        """Check the images that this node has pulled, or alone has. Raises Docker's errors."""
        all_uses = self._read_uses()
        node = self._nodes[self._local_node_id]
        uses = _local_uses(all_uses, node)
        images = {use.image for use in uses.values()} | _pulled_images(all_uses, node)
        missing = {image for image in images if is_missing(self._engine.client, image)}
        self._missing_here = _findings(uses, missing, hostname(node))
        self._update_label(node, images, missing)

    def check_elsewhere(self) -> None:
        """Check the registry, and the images that each other node has pulled, or alone has."""
        with self._errors.attempt("check the images"):
            controller = self._controller
            if "reconciler" not in controller:  # it is being removed
                return
            uses = self._read_uses()
            with self._errors.attempt("check the registry"):
                self._check_registry(controller, uses)
            for node_id, node in self._nodes.items():
                if node_id != self._local_node_id and node_state(node) == "ready":
                    self._check_node(controller["reconciler"], node, uses)

    def check_returned_nodes(self, nodes: Sequence[Node]) -> None:
        """Check the nodes that are available again. Maintenance often includes pruning."""
        with self._errors.attempt("check the nodes that have returned"):
            absent = {node["ID"] for node in nodes if node_state(node) != "ready"}
            returned = [node for node in nodes if node["ID"] in self._absent - absent]
            if returned and (reconciler := self._controller.get("reconciler")):
                uses = self._read_uses()
                for node in returned:
                    self._verified_at.pop(node["ID"], None)
                    self._check_node(reconciler, node, uses)
            self._absent = absent

    def collect(self) -> None:
        """Remove the registry's unused images."""
        with self._errors.attempt("remove unused images from the registry"):
            registry = self._registry(self._controller)
            result = registry.collect() if registry else None
            if result and any(result.values()):
                megabytes = result["freed_bytes"] / 1e6
                log.info(
                    "removed %d images from the registry: %.1f MB", result["images"], megabytes
                )

    def _check_registry(self, controller: Mapping[str, Service], uses: Mapping[str, _Use]) -> None:
        if "registry" not in controller:
            self._is_registry_full = False
        if (registry := self._registry(controller)) is None:
            return
        uses = {name: use for name, use in uses.items() if is_in_registry(use.image)}
        space, missing = registry.check({use.image for use in uses.values()})
        self._is_registry_full = space.is_nearly_full(was_nearly_full=self._is_registry_full)
        # A node that can't pull an image uses its own copy.
        without_copy = {
            name: use
            for name, use in uses.items()
            if use.image in missing
            and (use.node_id != self._local_node_id or is_missing(self._engine.client, use.image))
        }
        self._replace_findings("the registry", without_copy, missing)

    def _check_node(self, reconciler: Service, node: Node, uses: Mapping[str, _Use]) -> None:
        now = time.monotonic()
        with self._errors.attempt(f"check the images of {hostname(node)}"):
            self._verify_images(reconciler, node, uses)
            self._verified_at[node["ID"]] = now
        # The check needs the controller's image, which a pruned node has lost with all others.
        if now > self._verified_at.get(node["ID"], -math.inf) + MAX_UNVERIFIED_S:
            node_images.keep_only(self._engine, node, [])
            self._verified_at[node["ID"]] = now

    def _verify_images(self, reconciler: Service, node: Node, uses: Mapping[str, _Use]) -> None:
        local_uses = _local_uses(uses, node)
        images = sorted({use.image for use in local_uses.values()} | _pulled_images(uses, node))
        missing = set()
        if images:
            program = ["funker.images.missing_images", *images]
            socket = container_of(reconciler)["Mounts"]
            result = node_jobs.run(self._engine, reconciler, node, program, socket)
            missing = {images[index] for index in result["missing"]}
        self._replace_findings(hostname(node), local_uses, missing)
        self._update_label(node, set(images), missing)

    def _update_label(self, node: Node, used: Set[str], missing: Set[str]) -> None:
        if missing or node["ID"] in self._absent:  # the unused images may have been pruned
            node_images.keep_only(self._engine, node, used - missing)
        else:
            self._unused_images.check(node, used, time.monotonic())

    def _replace_findings(self, place: str, uses: Mapping[str, _Use], missing: Set[str]) -> None:
        others = {key: other for key, other in self._missing_elsewhere.items() if other != place}
        self._missing_elsewhere = {**others, **_findings(uses, missing, place)}

    def _read_uses(self) -> dict[str, _Use]:
        """Read the nodes, and return each function's image and node."""
        self._local_node_id = self._engine.api.info()["Swarm"]["NodeID"]
        self._nodes = {node["ID"]: node for node in self._engine.api.nodes()}
        return {
            name: _Use(container_of(service)["Image"], self._only_node(service))
            for name, service in self._services.items()
        }

    def _only_node(self, service: Service) -> str:
        nodes = matching_nodes(service["Spec"]["TaskTemplate"], self._nodes.values())
        return str(nodes[0]["ID"]) if len(nodes) == 1 else ""

    def _registry(self, controller: Mapping[str, Service]) -> Registry | None:
        has_registry = controller.keys() >= {"registry", "reconciler"}
        return Registry.find(self._engine, controller) if has_registry else None


def _local_uses(uses: Mapping[str, _Use], node: Node) -> dict[str, _Use]:
    """Return the uses of the images that only this node has."""
    return {name: use for name, use in uses.items() if use.is_local and use.node_id == node["ID"]}


def _pulled_images(uses: Mapping[str, _Use], node: Node) -> set[str]:
    return {use.image for use in uses.values() if node_images.has_image(node, use.image)}


def _findings(
    uses: Mapping[str, _Use], missing: Set[str], place: str
) -> dict[tuple[str, str], str]:
    return {(name, use.image): place for name, use in uses.items() if use.image in missing}
