"""Diffs the controller's services against their new specs, and checks that their ports are free."""

from __future__ import annotations

import copy
from collections.abc import Collection, Iterable, Sequence

from funker.backends.errors import ControllerFailed, NameTaken
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.install import gateway_changes
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import networks_of, stack_of, variables_of
from funker.backends.swarm.services.service_spec import specs_equal
from funker.backends.swarm.services.tasks import TERMINAL_STATES, error_of, is_port_in_use, state_of
from funker.backends.swarm.temporary_service import (
    container_like,
    global_job_spec,
    poll_tasks,
    running,
)
from funker.progress_log import report_progress

#: The name of the temporary service that checks a port by publishing it.
_PORT_CHECK_SERVICE = "funker-port"
#: Hints for a port conflict, by component. Other components have a CLI option for their port.
_PORT_HINTS = {
    "caddy": "Stop the program that uses the port, or choose others: FUNKER_HTTPS_PORT=8443 "
    "FUNKER_REDIRECT_PORT=8000."
}
#: Timeout for the nodes to bind the port.
_PORT_CHECK_TIMEOUT_S = 30.0
#: The variable that tells a component's replicas how many they are.
_COUNT_VARIABLES = {"router": "FUNKER_ROUTERS", "gateway": "FUNKER_GATEWAYS"}


def plan_change(service: Service, desired_spec: ServiceSpec) -> tuple[ServiceSpec, str]:
    """Return the spec to write, and a summary of its changes, which is empty if there are none."""
    current = service["Spec"]
    if components.component_of(service) == "gateway":
        desired_spec = gateway_changes.with_operator_changes(desired_spec, current)
    if variable := _COUNT_VARIABLES.get(components.component_of(service)):
        desired_spec = _scaled_without_restart(desired_spec, current, variable)
    return desired_spec, "" if specs_equal(desired_spec, current) else _difference(
        desired_spec, current
    )


def _scaled_without_restart(
    desired_spec: ServiceSpec, current: ServiceSpec, variable: str
) -> ServiceSpec:
    """Keep the count in `variable`, unless the replicas have to restart anyway.

    Replicas that expect others work with any number of them. With a new value, the swarm would
    restart the remaining replica while it removes the others, and none would serve.
    """
    old, new = (variables_of(spec).get(variable) or "1" for spec in (current, desired_spec))
    if old in ("1", new):
        return desired_spec
    spec = copy.deepcopy(desired_spec)
    variables = {**variables_of(spec), variable: old}
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = [*map("=".join, variables.items())]
    return spec if specs_equal(spec["TaskTemplate"], current["TaskTemplate"]) else desired_spec


def check_owners(services: Iterable[Service]) -> None:
    """Raise `NameTaken` if a service doesn't belong to the `funker` stack."""
    for service in services:
        name = service["Spec"]["Name"]
        stack = stack_of(service)
        if stack == STACK:
            continue
        if components.component_of(service):
            raise NameTaken(
                f"a controller is up already: {name}, of the stack {stack or '(none)'}",
                hint=f"Take it down first (`funker down`), or change the stack {stack} with "
                "`docker stack deploy`.",
            )
        raise NameTaken(
            f"{name} is a service already, and not of the stack {STACK}",
            hint=f"Remove it (`docker service rm {name}`), or run the controller under another "
            "name: `docker stack deploy -c compose.yaml NAME`.",
        )


def _difference(desired_spec: ServiceSpec, current: ServiceSpec) -> str:
    changed = []
    container = desired_spec["TaskTemplate"]["ContainerSpec"]
    before = current["TaskTemplate"].get("ContainerSpec") or {}
    if container["Image"] != before.get("Image"):
        changed.append("image")
    if not specs_equal(desired_spec["EndpointSpec"], current.get("EndpointSpec") or {}):
        ports = desired_spec["EndpointSpec"].get("Ports") or []
        changed.append(
            f"published on port {ports[0]['PublishedPort']}" if ports else "no longer published"
        )
    if not specs_equal(
        desired_spec["TaskTemplate"].get("Placement"), current["TaskTemplate"].get("Placement")
    ):
        changed.append("placement")
    if networks_of(desired_spec) != networks_of(current):
        changed.append("networks")
    return ", ".join(changed) or "settings"


def check_port(
    engine: Engine, desired_spec: ServiceSpec, current_nodes: Collection[str] = ()
) -> set[str]:
    """Return the IDs of the nodes on which a port of this service spec is in use.

    Raises `ControllerFailed` if too few nodes remain. On `current_nodes`, the component itself
    holds the ports. The API doesn't show which ports a node uses, so a temporary service binds the
    new ports before a running component releases its old ones.
    """
    port = " or ".join(map(str, components.ports({"Spec": desired_spec})))
    report_progress(f"trying the port {port}")
    with running(engine, _port_check_spec(desired_spec), wait=True) as service:
        tasks = poll_tasks(engine, service, _are_settled, _PORT_CHECK_TIMEOUT_S)
    free = [
        task for task in tasks if state_of(task) == "running" or task.get("NodeID") in current_nodes
    ]
    taken = [task for task in tasks if task not in free]
    if len(free) >= min(desired_spec["Mode"]["Replicated"]["Replicas"], len(tasks)):
        return {str(task.get("NodeID")) for task in taken}
    names = {node["ID"]: hostname(node) for node in engine.api.nodes()}
    hostnames = ", ".join(sorted(names.get(task.get("NodeID", ""), "a node") for task in taken))
    problem = error_of(taken[0])
    status = "is taken" if is_port_in_use(taken[0]) else f"({problem}) isn't free"
    hint = _PORT_HINTS.get(components.component_of({"Spec": desired_spec}), "Choose another.")
    raise ControllerFailed(
        f"the port {port} {status} on {hostnames}", hint=f"{hint} Nothing was changed."
    )


def _are_settled(tasks: Sequence[Task]) -> bool:
    return bool(tasks) and all(
        state_of(task) in ("running", *TERMINAL_STATES) or error_of(task) for task in tasks
    )


def _port_check_spec(desired_spec: ServiceSpec) -> ServiceSpec:
    template = desired_spec["TaskTemplate"]
    container = container_like(template["ContainerSpec"])
    spec = global_job_spec(
        _PORT_CHECK_SERVICE,
        desired_spec["Labels"],
        ContainerSpec={**container, "Command": ["sleep", "infinity"]},
        Placement=template["Placement"],
    )
    return {**spec, "Mode": {"Global": {}}, "EndpointSpec": desired_spec["EndpointSpec"]}
