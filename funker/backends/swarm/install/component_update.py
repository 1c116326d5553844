"""Updates one running component, one replica at a time, gated on each new replica's readiness.

The swarm considers a container up as soon as it starts, and then stops the next replica. So an
update of several replicas is written with a long `UpdateConfig.Delay`. Writing the service again
cuts that delay short, which is only done after the new replica has passed its health check.
"""

from __future__ import annotations

import copy
import math
import time
from collections.abc import Collection

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.install import node_affinity, readiness
from funker.backends.swarm.install.update_progress import progress
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.service_spec import NANOSECONDS, specs_equal
from funker.backends.swarm.services.tasks import POLL_INTERVAL_S, error_of
from funker.progress_log import report_progress

#: Timeout for each replica to be replaced and pass its health check. The image is already pulled.
REPLICA_TIMEOUT_S = 90.0
#: The update's delay between replicas. After it, the swarm continues by itself if `funker up` was
#: killed.
REPLICA_DELAY_S = 120
#: How long a replica may be unschedulable before the update fails.
_SCHEDULING_TIMEOUT_S = 5.0


def write(engine: Engine, service: Service, spec: ServiceSpec) -> None:
    """Write a new spec without waiting."""
    services = Services(engine)
    current = services.existing(spec["Name"])["Spec"]
    # The swarm ignores new ports if a task's placement differs from the service's.
    has_new_ports = not specs_equal(spec.get("EndpointSpec"), current.get("EndpointSpec"))
    services.update(service["ID"], copy.deepcopy(spec), restart=has_new_ports)


def update(engine: Engine, service: Service, spec: ServiceSpec, nodes: Collection[str]) -> None:
    """Update the service, and wait until all replicas are ready. Raises `ControllerFailed`.

    New replicas only start on the nodes with the IDs in `nodes`, or anywhere if that is empty.
    """
    with node_affinity.applied(engine, components.component_of(service), nodes):
        if (desired_replicas(service["Spec"]) or 1) == 1:
            _replace(engine, service, spec, is_gated=False)
        else:
            _replace(engine, service, spec, is_gated=True)
            write(engine, service, spec)  # without the delay; restarts nothing


def _replace(engine: Engine, service: Service, spec: ServiceSpec, *, is_gated: bool) -> None:
    services = Services(engine)
    name = spec["Name"]
    initial_tasks = services.tasks(service)
    keeps_ports = specs_equal(spec.get("EndpointSpec"), service["Spec"].get("EndpointSpec"))
    step = 0
    write(engine, service, _with_delay(spec, step) if is_gated else spec)
    service = services.existing(name)
    old_at_last_write = len(progress(service["Spec"], initial_tasks, engine.api.nodes()).old)
    probed: set[str] = set()
    last_progress_at = time.monotonic()
    unschedulable_since = math.inf
    while True:
        time.sleep(POLL_INTERVAL_S)  # the swarm emits no task events
        state = progress(service["Spec"], services.tasks(service), engine.api.nodes())
        for task in state.running:
            if task["ID"] not in probed and readiness.is_listening(engine, service, task):
                probed.add(task["ID"])
                last_progress_at = time.monotonic()
                report_progress(
                    f"{name}: {state.count_ready(probed)} of {state.expected} replicas up"
                )
        ended = state.failures(initial_tasks, keeps_ports=keeps_ports)
        if len(ended) >= readiness.MAX_FAILED_TASKS:
            problem = next(filter(None, map(error_of, ended)), "")
            failed = {task["ID"] for task in ended}
            raise readiness.component_error(engine, service, failed, "keeps exiting", problem)
        is_complete = state.is_complete(probed)
        if is_complete and readiness.is_ready(engine, service, since=last_progress_at):
            return
        if is_gated and len(state.old) < old_at_last_write and state.may_replace_next(probed):
            step += 1
            old_at_last_write = len(state.old)
            write(engine, service, _with_delay(spec, step))
        now = time.monotonic()
        unschedulable_since = min(unschedulable_since, now) if state.scheduling_error else math.inf
        if now > unschedulable_since + _SCHEDULING_TIMEOUT_S:
            raise readiness.component_error(
                engine, service, (), "finds no node", state.scheduling_error
            )
        if now > last_progress_at + REPLICA_TIMEOUT_S:
            problem = "runs, but doesn't respond" if state.running else "doesn't come up"
            new = {task["ID"] for task in (*state.new, *ended)}
            raise readiness.component_error(engine, service, new - probed or new, problem)


def _with_delay(spec: ServiceSpec, step: int) -> ServiceSpec:
    """Add the delay between replicas. It varies by step, as the swarm ignores an unchanged spec."""
    delay = REPLICA_DELAY_S * NANOSECONDS + step
    return {**spec, "UpdateConfig": {**spec["UpdateConfig"], "Delay": delay}}
