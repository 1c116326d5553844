"""Readiness checks of the controller's components. Errors include the cause and the last logs."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Collection, Container, Sequence

import docker.errors

from funker.admin import jobs_admin_api
from funker.backends.errors import BackendError, ControllerFailed, DeployFailed, NoNodeFits
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, Task
from funker.backends.swarm.images.image_distribution import PULL_TIMEOUT_S
from funker.backends.swarm.pull_watch import PullWatch
from funker.backends.swarm.relay.process import open_controller
from funker.backends.swarm.rollout.replica_readiness import wait_for_tasks
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.placement import (
    eligible_nodes,
    hostname,
    matching_nodes,
    node_state,
)
from funker.backends.swarm.services.service_reader import desired_replicas, variables_of
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    TaskWatch,
    addresses_of,
    error_of,
    is_running,
    is_wanted,
    state_of,
)
from funker.backends.swarm.temporary_service import poll_tasks
from funker.client.jobs import build_jobs_call
from funker.progress_log import report_progress, report_warning
from funker.protocol.defaults import GATEWAY_READINESS_PATH
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import ROUTER_PORT
from funker.protocol.messages import Result
from funker.protocol.status import RouterStatus

#: Timeout for the router to respond and get the functions from the reconciler, and for all gateway
#: and router replicas to run.
_READY_TIMEOUT_S = 60.0
#: How long the swarm may take to assign a new service's tasks to nodes.
_SCHEDULING_TIMEOUT_S = 10.0
#: Status queries sent through one relay. Starting a relay for each would take CPU time from the
#: components that are starting.
_QUERIES_PER_RELAY = 10
#: Number of failed tasks of one component at which the controller has failed.
MAX_FAILED_TASKS = 3
#: Log lines of a component that are included in an error.
_LOG_TAIL_LINES = 20
#: Timeout of one health check of the job service.
_JOBS_CHECK_TIMEOUT_S = 3.0
#: The port that a ready replica listens on in the `funker` network, by component.
_PORTS = {"router": str(ROUTER_PORT), "gateway": "8080"}
#: A readiness probe that runs in the anchor. It checks TCP, and for the gateway also HTTP, because
#: the gateway listens before it can route requests.
_PROBE = f"""
import socket, sys
host, port, part = sys.argv[1:]
with socket.create_connection((host, int(port)), timeout=2) as connection:
    if part == "gateway":
        request = b"GET {GATEWAY_READINESS_PATH} HTTP/1.1\\r\\nhost: localhost\\r\\n\\r\\n"
        connection.sendall(request)
        assert connection.recv(1024).startswith(b"HTTP/1.1 200")
"""


def wait(engine: Engine, *, skip: Collection[str] = ()) -> None:
    """Wait until all components run, and the router has received the functions from the reconciler.

    `skip` names the components that can't run at the moment.
    """
    services = components.services_by_component(engine)
    watches = {
        component: wait_until_started(engine, service)
        for component, service in services.items()
        if component not in skip
    }
    report_progress("waiting for the router to respond")
    deadline = time.monotonic() + _READY_TIMEOUT_S
    while True:
        _kill_replicas_without_network(engine)
        status = _router_status(engine)
        if status is not None and status.snapshot_age_s is not None:
            return
        for component, watch in watches.items():
            watch.observe(Services(engine).tasks(services[component]), time.monotonic())
            if len(watch.failures) >= MAX_FAILED_TASKS:
                raise component_error(engine, services[component], watch.failures, "keeps exiting")
        if time.monotonic() > deadline:
            if status is None:
                raise _unresponsive_error(engine, services["router"])
            raise _unresponsive_error(
                engine, services["reconciler"], "hasn't sent the functions to the router"
            )
        time.sleep(POLL_INTERVAL_S)


def is_listening(engine: Engine, service: Service, task: Task) -> bool:
    """Whether a running replica accepts connections. Always True for components without a port."""
    component = components.component_of(service)
    variables = variables_of(service["Spec"])
    port = {
        **_PORTS,
        "anchor": variables.get("FUNKER_LISTEN", "").rpartition(":")[2],
        "caddy": variables.get("FUNKER_HTTPS_PORT"),
    }.get(component)
    if not port:
        return True
    addresses = addresses_of(task, [NETWORK])
    try:
        components.run_in_anchor(engine, "python3", "-c", _PROBE, *addresses[:1], port, component)
    except BackendError:
        return False
    return True


def is_ready(engine: Engine, service: Service, *, since: float) -> bool:
    """Whether a component is functional. `since` is when its new replicas were up (monotonic)."""
    match components.component_of(service):
        case "router":
            return _router_status(engine, max_queries=1) is not None
        case "reconciler":
            elapsed = time.monotonic() - since
            status = _router_status(engine, max_queries=1)
            age = status.snapshot_age_s if status else None
            return age is not None and age < elapsed
        case "jobs":
            return job_service_responds(engine, _JOBS_CHECK_TIMEOUT_S)
        case _:
            return True


def wait_for_gateways(engine: Engine) -> None:
    """Wait until the desired gateways and routers run, except those whose node is unavailable."""
    for service in components.services(engine):
        is_replicated = components.component_of(service) in ("gateway", "router")
        if is_replicated and (desired := desired_replicas(service["Spec"]) or 0):
            _wait_for_pulls(engine, service)
            _wait_for_replicas(engine, service, desired)


def wait_for_caddies(engine: Engine, nodes: Sequence[Node]) -> None:
    """Wait until Caddy runs on each of these nodes that is available."""
    service = components.services_by_component(engine)["caddy"]
    expected = {node["ID"]: hostname(node) for node in eligible_nodes({}, nodes)}

    def missing(tasks: Sequence[Task]) -> list[str]:
        running = [task for task in tasks if is_running(task)]
        return sorted(expected[id] for id in expected.keys() - {task["NodeID"] for task in running})

    tasks = poll_tasks(engine, service, lambda tasks: not missing(tasks), _READY_TIMEOUT_S)
    if names := missing(tasks):
        raise _unresponsive_error(engine, service, f"doesn't run on {', '.join(names)}")


def _wait_for_replicas(engine: Engine, service: Service, desired: int) -> None:
    name = service["Spec"]["Name"]
    deadline = time.monotonic() + _READY_TIMEOUT_S
    reported = None
    while True:
        tasks = sorted(Services(engine).tasks(service), key=lambda task: task["CreatedAt"])
        wanted = [task for task in tasks if task.get("DesiredState") == "running"]
        running = sum(state_of(task) == "running" for task in wanted)
        if desired > 1 and running != reported:  # `wait` may have seen only the first replica
            reported = running
            report_progress(f"{name}: {min(running, desired)} of {desired} replicas up")
        if running >= desired:
            return
        stuck = [task for task in wanted if state_of(task) == "pending" and error_of(task)]
        nodes = matching_nodes(service["Spec"]["TaskTemplate"], engine.api.nodes())
        absent = sorted(hostname(node) for node in nodes if node_state(node) != "ready")
        if running and len(absent) >= len(stuck) >= desired - running:
            report_warning(
                f"{running} of {desired} replicas of {name} run. "
                f"The rest wait for {', '.join(absent)}"
            )
            return
        # A task stays pending for a while after its node has returned.
        if stuck and (len(nodes) < desired or time.monotonic() > deadline):
            raise ControllerFailed(
                f"{running} of {desired} replicas of {name} run: {error_of(stuck[0])}",
                hint="Each replica needs its own node: see `funker nodes`, or give `--gateways "
                f"{max(1, running)}`.",
            )
        if time.monotonic() > deadline:
            failed = [task for task in tasks if state_of(task) in ("failed", "rejected")][-1:]
            error = component_error(
                engine,
                service,
                {task["ID"] for task in failed},
                f"has only {running} of {desired} replicas",
                error_of(failed[0]) if failed else "the others are still starting",
            )
            error.add_hint("The swarm keeps trying, and `funker up` can be repeated.")
            raise error
        time.sleep(POLL_INTERVAL_S)


def job_service_responds(engine: Engine, timeout_s: float) -> bool:
    """Return whether the job service responds within the timeout."""
    deadline = time.monotonic() + timeout_s
    while (remaining := deadline - time.monotonic()) > 0:
        with (
            contextlib.suppress(FunkerError),
            contextlib.closing(open_controller(engine)) as controller,
        ):
            request = build_jobs_call(jobs_admin_api.ls(limit=1), deadline=remaining)
            if isinstance(controller.run(request), Result):
                return True
        time.sleep(POLL_INTERVAL_S)
    return False


def unresponsive_jobs_error(engine: Engine) -> ControllerFailed:
    """Return the error for a job service that runs but doesn't respond, e.g. for its database."""
    return _unresponsive_error(engine, components.services_by_component(engine)["jobs"])


def _unresponsive_error(
    engine: Engine, service: Service, problem: str = "runs, but doesn't respond"
) -> ControllerFailed:
    """Return an error with the output of the running tasks, or else of those that have failed."""
    tasks = Services(engine).tasks(service)
    running = {task["ID"] for task in tasks if state_of(task) == "running"}
    failed = {task["ID"] for task in tasks if state_of(task) == "failed"}
    return component_error(engine, service, running or failed, problem)


def _kill_replicas_without_network(engine: Engine) -> None:
    """Kill this node's component containers that lack a network, so that Swarm replaces them.

    Docker 28.5 removes a network from a node after its last task, even if new tasks are starting.
    It then starts their containers again, and may leave them running without the network.
    """
    filters = {"label": components.COMPONENT_LABEL, "status": "running"}
    for container in engine.api.containers(filters=filters):
        networks = container["NetworkSettings"]["Networks"] or {}
        task_id = container["Labels"].get("com.docker.swarm.task.id")
        if "host" in networks or not task_id:
            continue
        joined = {name for name, network in networks.items() if network["IPAddress"]}
        with contextlib.suppress(docker.errors.APIError):  # it has just exited
            attachments = engine.api.inspect_task(task_id).get("NetworksAttachments") or []
            if {each["Network"]["Spec"]["Name"] for each in attachments} - joined:
                engine.api.kill(container["Id"])
                service_name = container["Labels"]["com.docker.swarm.service.name"]
                report_progress(f"{service_name}: replacing a replica that has lost a network")


def _router_status(engine: Engine, *, max_queries: int = _QUERIES_PER_RELAY) -> RouterStatus | None:
    """Return the router's status, preferably once the reconciler has reported. None if down."""
    try:
        with contextlib.closing(open_controller(engine)) as controller:
            for _ in range(max_queries):
                status = RouterStatus.from_json(controller.query("status"))
                if status.snapshot_age_s is not None:
                    break
                time.sleep(POLL_INTERVAL_S)
            return status
    except FunkerError:
        return None


def wait_until_started(engine: Engine, service: Service) -> TaskWatch:
    """Wait until the nodes have pulled the service's image, and a replica is up."""
    watch = TaskWatch(service["Spec"]["Name"], service["Spec"]["TaskTemplate"], desired=1)
    total = desired_replicas(service["Spec"])
    if total is None:
        total = len(eligible_nodes(service["Spec"]["TaskTemplate"], engine.api.nodes()))
    _wait_for_pulls(engine, service)
    try:
        wait_for_tasks(watch, functools.partial(Services(engine).tasks, service), total=total)
    except DeployFailed as error:
        tasks = watch.failures or watch.tasks
        raise component_error(engine, service, tasks, "doesn't come up", error.message) from error
    except NoNodeFits as error:
        error.hint = "See `docker node ls` and the constraints in FUNKER_PLACEMENT."
        raise
    return watch


def _wait_for_pulls(engine: Engine, service: Service) -> None:
    """Wait until the service's current tasks have their image, or have failed.

    So the other timeouts don't include a pull. Tasks that replace failed ones aren't waited for,
    or a crash loop would look like a long pull. Raises `ControllerFailed`.
    """
    name = service["Spec"]["Name"]
    started_at = time.monotonic()
    awaited: set[str] = set()
    pulls = PullWatch(engine, name)
    while True:
        elapsed_s = time.monotonic() - started_at
        tasks = Services(engine).tasks(service)
        awaited = awaited or {task["ID"] for task in tasks}  # a new service has no tasks yet
        tasks = [task for task in tasks if task["ID"] in awaited and is_wanted(task)]
        pulling = pulls.observe(tasks)
        is_scheduled = awaited and all(
            state_of(task) not in ("new", "pending") or error_of(task) for task in tasks
        )
        if not pulling and (is_scheduled or elapsed_s > _SCHEDULING_TIMEOUT_S):
            return
        if elapsed_s > PULL_TIMEOUT_S:
            raise ControllerFailed(
                f"the image of {name} is still being pulled on {pulling} after {PULL_TIMEOUT_S:g}s",
                hint="The pull goes on, so `funker up` can be repeated later. `funker nodes` "
                "shows whether a wrong MTU has stalled it.",
            )
        time.sleep(POLL_INTERVAL_S)


def component_error(
    engine: Engine, service: Service, tasks: Container[str], problem: str, details: str = ""
) -> ControllerFailed:
    """Return an error with the last log lines of the tasks that have the problem, by their IDs."""
    name = service["Spec"]["Name"]
    return ControllerFailed(
        f"{name} {problem}{': ' + details if details else ''}",
        hint=f"See `docker service ps --no-trunc {name}`.",
        output_tail=logs.tail(engine, service, _LOG_TAIL_LINES, tasks),
    )
