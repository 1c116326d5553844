"""Moves a gateway back to its home node after a failover.

The service gets an additional replica, which only the home node accepts. The displaced gateway is
stopped once the new one is ready, and finishes its requests.

Gateways without a published port have no homes. After a failover, two of them may share a node,
and the swarm never separates them. So one of them moves to any node without a gateway.

Invariant: during the move, the service's `SavedCount` has its usual number of replicas. So the
next reconciler, or `funker up`, can end a move that was interrupted.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence, Set
from operator import itemgetter

from funker.backends.errors import ControllerFailed
from funker.backends.saved_count import SavedCount
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.install import node_affinity
from funker.backends.swarm.install.address import homes, serving
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.services.saved_counts import reason_of, resumed_spec, with_saved_count
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.tasks import error_of, is_running, is_wanted
from funker.backends.swarm.temporary_service import poll_tasks

log = logging.getLogger(__name__)

#: Timeout for the new replica to respond, which may include a pull, and for the old one to stop.
_STEP_TIMEOUT_S = 120.0
_POLL_INTERVAL_S = 0.5
#: How long `funker up` waits for a move, before it takes the move for interrupted.
_WAIT_TIMEOUT_S = 30.0


def run(engine: Engine, gateway: Service) -> None:
    """Move one displaced gateway if a home node is available. Raises `ControllerFailed`."""
    services = Services(engine)
    nodes: list[Node] = engine.api.nodes()
    initial_tasks = services.tasks(gateway)
    running_on = homes.running_tasks(initial_tasks).keys()
    home_nodes = homes.label_of(gateway).nodes(nodes)
    displaced = running_on - {node["ID"] for node in home_nodes}
    available = eligible_nodes(gateway["Spec"]["TaskTemplate"], home_nodes)
    home = next((node for node in available if node["ID"] not in running_on), None)
    if not (home and displaced) or len(running_on) != desired_replicas(gateway["Spec"]):
        return
    with_home = {*running_on, home["ID"]}

    log.info("moving the gateway back to %s", hostname(home))
    services.change_spec(gateway, _marked)
    try:
        node_affinity.restrict(engine, "gateway", with_home)
        services.change_spec(gateway, _with_additional_replica)
        _wait_for_response(engine, gateway, [home], initial_tasks)
        _stop_elsewhere(engine, gateway, with_home - {min(displaced)})
    finally:
        finish(engine, gateway)


def free_nodes(gateway: Service, tasks: Sequence[Task], nodes: Sequence[Node]) -> list[Node]:
    """Return the available nodes without a gateway, if all run and some share a node. Pure."""
    running = [task for task in tasks if is_running(task)]
    used = {task["NodeID"] for task in running}
    if not len(used) < len(running) == desired_replicas(gateway["Spec"]):
        return []
    available = eligible_nodes(gateway["Spec"]["TaskTemplate"], nodes)
    return [node for node in available if node["ID"] not in used]


def spread(engine: Engine, gateway: Service, free: Sequence[Node]) -> None:
    """Move one gateway that shares its node to one of `free_nodes`. Raises `ControllerFailed`.

    The swarm adds a replica on the node that has the fewest, and removes one where there are most.
    """
    services = Services(engine)
    initial_tasks = services.tasks(gateway)
    log.info("moving a gateway to a node that has none")
    services.change_spec(gateway, _with_additional_replica)
    try:
        _wait_for_response(engine, gateway, free, initial_tasks)
    finally:
        finish(engine, gateway)


def is_unfinished(gateway: Service) -> bool:
    return reason_of(gateway["Spec"]) == "surge"


def wait(engine: Engine) -> None:
    """Let a move in progress end before `funker up` changes the gateway. Abandons a slow one."""
    deadline = time.monotonic() + _WAIT_TIMEOUT_S
    while gateway := next(filter(is_unfinished, components.services(engine)), None):
        if time.monotonic() >= deadline:
            finish(engine, gateway, can_reach_tasks=False)
            return
        time.sleep(_POLL_INTERVAL_S)


def finish(engine: Engine, gateway: Service, *, can_reach_tasks: bool = True) -> None:
    """Remove the additional replica. The swarm removes one that isn't running, if there is one.

    Only a caller on the `funker` network can reach tasks. Any other keeps the older replicas.
    """
    services = Services(engine)
    running = sorted(filter(is_running, services.tasks(gateway)), key=itemgetter("CreatedAt"))
    if len(running) > (_usual_replicas(gateway["Spec"]) or 1):
        *others, newest = running
        # The swarm might keep a replica that isn't ready, and remove one that is.
        if not (can_reach_tasks and serving.responds(gateway, newest)):
            _stop_elsewhere(engine, gateway, {task["NodeID"] for task in others})
    services.change_spec(gateway, lambda spec: {**spec, "Mode": resumed_spec(spec)["Mode"]})
    node_affinity.restrict(engine, "gateway", ())
    services.change_spec(gateway, resumed_spec)


def _usual_replicas(spec: ServiceSpec) -> int:
    return desired_replicas(resumed_spec(spec)) or 0


def _marked(spec: ServiceSpec) -> ServiceSpec:
    return with_saved_count(spec, SavedCount(_usual_replicas(spec), reason="surge"))


def _with_additional_replica(spec: ServiceSpec) -> ServiceSpec:
    return {**_marked(spec), "Mode": {"Replicated": {"Replicas": _usual_replicas(spec) + 1}}}


def _stop_elsewhere(engine: Engine, gateway: Service, node_ids: Set[str]) -> None:
    """Make the swarm stop the gateways on all other nodes, and wait until it has begun to."""

    def have_left(tasks: Sequence[Task]) -> bool:
        return homes.running_tasks(tasks).keys() <= node_ids

    node_affinity.restrict(engine, "gateway", node_ids)
    poll_tasks(engine, gateway, have_left, _STEP_TIMEOUT_S)


def _wait_for_response(
    engine: Engine, gateway: Service, nodes: Sequence[Node], initial_tasks: Sequence[Task]
) -> None:
    known = {task["ID"] for task in initial_tasks}

    def responds(tasks: Sequence[Task]) -> bool:
        running = homes.running_tasks(tasks)
        new = (running[node["ID"]] for node in nodes if node["ID"] in running)
        return any(serving.responds(gateway, task) for task in new)

    def failure(tasks: Sequence[Task]) -> str:
        ended = (task for task in tasks if task["ID"] not in known and not is_wanted(task))
        return next((error_of(task) or "it has stopped" for task in ended), "")

    def is_settled(tasks: Sequence[Task]) -> bool:
        return bool(failure(tasks)) or responds(tasks)

    tasks = poll_tasks(engine, gateway, is_settled, _STEP_TIMEOUT_S, interval_s=_POLL_INTERVAL_S)
    if not responds(tasks):
        reason = failure(tasks) or "it doesn't respond, or reaches no router"
        names = " or ".join(map(hostname, nodes))
        raise ControllerFailed(f"the gateway can't return to {names}: {reason}")
