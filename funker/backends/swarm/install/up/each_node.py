"""Checks that each available node runs the components that every node needs.

The other readiness checks are satisfied with one replica. The swarm keeps restarting a failed task,
so a node recovers by itself once `up` has started the registry or made the image pullable.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, Task
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    error_of,
    has_no_image,
    is_port_in_use,
    is_wanted,
    state_of,
)
from funker.progress_log import report_progress, report_warning

#: How long nodes may take to recover. A pull that only failed in its first half may yet succeed.
_RECOVERY_TIMEOUT_S = 30.0
_PROXY = "registry-door"


class MissingComponent(NamedTuple):
    """A global component without a running task on an available node."""

    service: Service
    node: str
    #: Its newest task with an error since it last ran on the node, if any.
    failure: Task | None

    @property
    def name(self) -> str:
        return self.service["Spec"]["Name"]

    @property
    def may_be_pulling(self) -> bool:
        """Whether a slow pull can explain that the node has neither started nor failed again."""
        is_pullable = "@" in container_of(self.service)["Image"]
        return self.failure is None or (has_no_image(self.failure) and is_pullable)

    @property
    def problem(self) -> str:
        assert self.failure is not None
        return f"{self.node} can't start {self.name}: {error_of(self.failure)}"

    @property
    def remedy(self) -> str:
        assert self.failure is not None
        image, node = container_of(self.service)["Image"], self.node
        is_proxy = components.component_of(self.service) == _PROXY
        if has_no_image(self.failure) and image.startswith("sha256:"):
            option = "--base" if is_proxy else "--image"
            return (
                f"No registry has the image of {self.name}. Copy it (`docker save {image} | ssh "
                f"{node} docker load`), or give `funker up {option}` one that all nodes can pull."
            )
        if has_no_image(self.failure):
            return f"Check that {node} reaches and trusts the registry of {image}."
        if is_port_in_use(self.failure) and (port := components.published_port(self.service)):
            return f"Stop the program that uses the port {port} on {node}."
        return f"See `docker service ps --no-trunc {self.name}`."


def missing_components(
    service: Service, tasks: Sequence[Task], nodes: Sequence[Node]
) -> list[MissingComponent]:
    """Pure. Skips the nodes that are down, drained or paused."""
    missing = []
    for node in sorted(eligible_nodes(service["Spec"]["TaskTemplate"], nodes), key=hostname):
        own = [task for task in tasks if task.get("NodeID") == node["ID"]]
        wanted = [state_of(task) for task in own if is_wanted(task)]
        if not own or "running" in wanted:  # a node that the swarm rules out gets no task
            continue
        failure = None
        for task in sorted(own, key=lambda task: task["CreatedAt"]):
            if state_of(task) in ("failed", "rejected", "pending") and error_of(task):
                failure = task
            elif state_of(task) in ("shutdown", "complete"):
                failure = None
        missing.append(MissingComponent(service, hostname(node), failure))
    return missing


def find_missing(engine: Engine, services: Iterable[Service]) -> list[MissingComponent]:
    """Return the missing components of the controller's `services`, the registry's proxy first."""
    nodes = engine.api.nodes()
    if len(nodes) < 2:  # the other checks cover this node
        return []
    by_component = {components.component_of(service): service for service in services}
    return [
        component
        for name in (_PROXY, "anchor")
        if (service := by_component.get(name))
        for component in missing_components(service, Services(engine).tasks(service), nodes)
    ]


def wait(engine: Engine) -> list[MissingComponent]:
    """Wait for all components, and return those that keep failing. Warns of those that are slow."""
    services = components.services(engine)
    started_at = time.monotonic()
    early_failures: set[str] = set()
    last_summary = ""
    while missing := find_missing(engine, services):
        elapsed_s = time.monotonic() - started_at
        if elapsed_s >= _RECOVERY_TIMEOUT_S:
            break
        if elapsed_s < _RECOVERY_TIMEOUT_S / 2:
            early_failures |= {
                component.failure["ID"] for component in missing if component.failure
            }
        summary = ", ".join(f"{component.name} on {component.node}" for component in missing)
        if summary != last_summary:
            report_progress(f"waiting for {summary}")
            last_summary = summary
        time.sleep(POLL_INTERVAL_S)
    failing = []
    for component in missing:
        has_failed_again = component.failure and component.failure["ID"] not in early_failures
        if has_failed_again or not component.may_be_pulling:
            failing.append(component)
        else:
            cause = f" (last error: {error_of(component.failure)})" if component.failure else ""
            report_warning(
                f"{component.name} is still starting on {component.node}{cause}: see `funker nodes`"
            )
    return failing


def warn_of_failures(engine: Engine) -> list[MissingComponent]:
    """Report and return the components whose last attempt to start has failed, without waiting."""
    missing = find_missing(engine, components.services(engine))
    if failing := [component for component in missing if component.failure]:
        report_warning(f"{problems(failing)}. {remedies(failing)}")
    return failing


def problems(failing: Iterable[MissingComponent]) -> str:
    return "; ".join(component.problem for component in failing)


def remedies(failing: Iterable[MissingComponent]) -> str:
    """Return the remedy for each node's first failure. Without its proxy, a node pulls nothing."""
    first: dict[str, MissingComponent] = {}
    for component in failing:
        first.setdefault(component.node, component)
    return " ".join(dict.fromkeys(component.remedy for component in first.values()))
