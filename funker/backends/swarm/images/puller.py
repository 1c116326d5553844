"""Pulls the images of functions on the nodes that may run them and don't have them.

These are nodes that have joined or returned since the deploy, were too slow for it, or have lost an
image. The functions of stack files get their images this way, too.

The puller also excludes the nodes whose pulls fail, and lifts the exclusions that no longer help.
Waiting for a rejected replica isn't enough, because a node may take 30 s to reject one.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from funker.backends.controllers import Action
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.images import image_distribution, node_exclusion
from funker.backends.swarm.images.registry import is_in_registry
from funker.backends.swarm.services import node_images
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.backends.swarm.temporary_service import NODE_JOB_LABEL
from funker.protocol.conditions import Condition
from funker.util.backoff import Backoff

log = logging.getLogger(__name__)

_INTERVAL_S = 10.0
#: A node is reported after this many failed pulls of an image. The first pulls on a new node fail
#: until its proxy to the built-in registry has started.
REPORTED_FAILURES = 3


@dataclass(slots=True)
class _Failures:
    """The consecutive failed pulls of one image on one node."""

    hostname: str
    attempts: int = 0
    backoff: Backoff = field(default_factory=Backoff)


class ImagePuller:
    def __init__(self, engine: Engine, is_unreachable: Callable[[str], bool]) -> None:
        """`is_unreachable` returns whether the registry of an image is known to be down."""
        self._engine = engine
        self._is_unreachable = is_unreachable
        self._exclusions = node_exclusion.Expiry(engine)
        #: By node ID and image. Replaced as a whole, because other threads read it.
        self._failures: Mapping[tuple[str, str], _Failures] = {}

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action | Condition]:
        pull = partial(self.pull_missing, snapshot)
        yield Action("pull the images of functions", pull, _INTERVAL_S, _INTERVAL_S)
        names = {
            failures.hostname
            for failures in self._failures.values()
            if failures.attempts >= REPORTED_FAILURES
        }
        if names:
            message = f"images of functions can't be pulled on {', '.join(sorted(names))}"
            hint = "see `funker nodes`; a private registry needs `funker up --with-registry-auth`"
            yield Condition("bad", "pull", message, hint)

    def pull_missing(self, snapshot: SwarmSnapshot) -> None:
        """Pull each missing image, unless a retry isn't due yet. Raises Docker's errors."""
        services, nodes, now = snapshot.functions.values(), snapshot.nodes, snapshot.now
        self._exclusions.check(services, nodes, now)
        missing = [
            (service, node_images.nodes_without_image(service["Spec"]["TaskTemplate"], nodes))
            for service in services
        ]
        keys = {_key(node, service) for service, targets in missing for node in targets}
        self._failures = {key: value for key, value in self._failures.items() if key in keys}
        for service, targets in missing:
            if due := [node for node in targets if self._is_due(node, service, now)]:
                self._pull(service, due, now)
            self._exclude(service, targets, nodes)

    def _exclude(self, service: Service, targets: Sequence[Node], nodes: Sequence[Node]) -> None:
        if not is_in_registry(container_of(service)["Image"]):  # other registries may need a login
            return
        spec = service["Spec"]
        failed = [
            node["ID"]
            for node in targets
            if _key(node, service) in self._failures and not node_exclusion.is_excluded(spec, node)
        ]
        if failed and node_exclusion.has_other_node(spec, nodes, failed):
            node_exclusion.exclude_from_service(self._engine, service, failed)

    def _is_due(self, node: Node, service: Service, now: float) -> bool:
        failures = self._failures_of(node, service)
        # Even without the registry, a first pull shows whether the node has the image.
        if failures.attempts and self._is_unreachable(container_of(service)["Image"]):
            return False
        return failures.backoff.allows(now)

    def _pull(self, service: Service, nodes: Sequence[Node], now: float) -> None:
        result = image_distribution.pull_for_function(
            self._engine,
            service["Spec"],
            nodes,
            timeout_s=image_distribution.PULL_TIMEOUT_S,
            labels={STACK_LABEL: STACK, NODE_JOB_LABEL: "true"},
        )
        errors = {**dict.fromkeys(result.unfinished, "it takes too long"), **result.failed}
        name = service["Spec"]["Name"]
        for node in nodes:
            if node["ID"] in result.pulled:
                log.info("%s has the image of %s", hostname(node), name)
                done = _key(node, service)
                self._failures = {key: each for key, each in self._failures.items() if key != done}
            elif error := errors.get(node["ID"]):
                failures = self._failures_of(node, service)
                failures.attempts += 1
                failures.backoff.record(now)
                if failures.attempts == REPORTED_FAILURES:
                    log.warning("%s can't pull the image of %s: %s", hostname(node), name, error)
                self._failures = {**self._failures, _key(node, service): failures}

    def _failures_of(self, node: Node, service: Service) -> _Failures:
        return self._failures.get(_key(node, service), _Failures(hostname(node)))


def _key(node: Node, service: Service) -> tuple[str, str]:
    return node["ID"], container_of(service)["Image"]
