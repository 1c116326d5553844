"""Waits until the controller works, or raises an error with the reason and the output."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Collection

from funker.admin import jobs_admin_api
from funker.backends.errors import BackendError, ControllerFailed, DeployFailed, NoNodeFits
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.relay.process import open_controller
from funker.backends.swarm.rollout.replica_readiness import wait_for_tasks
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.service_reader import Service, replicas_wanted, variables_of
from funker.backends.swarm.services.tasks import POLL, Task, TaskWatch, problem_of, state_of
from funker.client.jobs import question
from funker.progress_log import announce
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import ROUTER_PORT
from funker.protocol.messages import Result
from funker.protocol.status import RouterStatus

#: Seconds for the router to answer, and for the reconciler to send it the functions.
_PATIENCE = 60.0
#: Questions through one relay. Each new relay would take processor time from the starting parts.
_QUESTIONS = 10
#: Failed containers of a part after which the controller has failed.
MAX_ENDS = 3
#: Lines of a part's output in an error.
_TAIL = 20
#: Seconds for the jobs' process to answer one health check.
_JOBS_CHECK_S = 3.0
#: The port on the network `funker` that a replica opens when it is ready, by part.
_PORTS = {"router": str(ROUTER_PORT), "gateway": "8080"}
#: A health check that runs in the anchor. The gateway opens its port before it can answer.
_PROBE = """
import socket, sys
host, port, part = sys.argv[1:]
with socket.create_connection((host, int(port)), timeout=2) as connection:
    if part == "gateway":
        connection.sendall(b"GET /healthz HTTP/1.1\\r\\nhost: localhost\\r\\n\\r\\n")
        assert connection.recv(1024).startswith(b"HTTP/1.1 200")
"""


def wait(engine: Engine, *, but: Collection[str] = ()) -> None:
    """Return when all parts run, the router answers, and the reconciler has sent it the functions.

    `but` names the parts that can't run now.
    """
    parts = components.parts(engine)
    watches = {part: started(engine, each) for part, each in parts.items() if part not in but}
    announce("waiting for the router's answer")
    give_up = time.monotonic() + _PATIENCE
    while True:
        known = _router_status(engine)
        if known is not None and known.snapshot_age_s is not None:
            return
        for part, watch in watches.items():
            watch.look(Services(engine).tasks(parts[part]), time.monotonic())
            if len(watch.ended) >= MAX_ENDS:
                raise failed(engine, parts[part], "ends again and again")
        if time.monotonic() > give_up:
            if known is None:
                raise failed(engine, parts["router"], "runs, but doesn't answer")
            raise failed(engine, parts["reconciler"], "tells the router nothing")
        time.sleep(POLL)


def is_listening(engine: Engine, service: Service, task: Task) -> bool:
    """Whether a running replica accepts connections. True for parts without a port."""
    part = components.part(service)
    variables = variables_of(service["Spec"])
    port = {
        **_PORTS,
        "anchor": variables.get("FUNKER_LISTEN", "").rpartition(":")[2],
        "caddy": variables.get("FUNKER_HTTPS_PORT"),
    }.get(part)
    if not port:
        return True
    addresses = [
        address.partition("/")[0]
        for attachment in task.get("NetworksAttachments") or ()
        if attachment["Network"]["Spec"]["Name"] == NETWORK
        for address in attachment["Addresses"]
    ]
    try:
        components.run_in_anchor(engine, "python3", "-c", _PROBE, *addresses[:1], port, part)
    except BackendError:
        return False
    return True


def works(engine: Engine, service: Service, *, since: float) -> bool:
    """Whether a part works. Its new replicas run since the monotonic time `since`."""
    match components.part(service):
        case "router":
            return _router_status(engine, questions=1) is not None
        case "reconciler":
            elapsed = time.monotonic() - since
            status = _router_status(engine, questions=1)
            age = status.snapshot_age_s if status else None
            return age is not None and age < elapsed
        case "jobs":
            return jobs_answer(engine, _JOBS_CHECK_S)
        case _:
            return True


def all_gateways(engine: Engine) -> None:
    """Return when the wanted numbers of gateways and routers run."""
    for service in components.services(engine):
        if components.part(service) not in ("gateway", "router"):
            continue
        wanted = replicas_wanted(service["Spec"]) or 0
        give_up = time.monotonic() + _PATIENCE
        while True:
            tasks = Services(engine).tasks(service)
            tasks = [task for task in tasks if task.get("DesiredState") == "running"]
            running = sum(state_of(task) == "running" for task in tasks)
            if running >= wanted:
                break
            problem = next(filter(None, map(problem_of, tasks)), "")
            if problem or time.monotonic() > give_up:
                raise ControllerFailed(
                    f"{running} of {wanted} replicas of {service['Spec']['Name']} run: "
                    f"{problem or 'the others are still starting'}",
                    hint="Each replica needs its own node: see `funker nodes`, or give `--gateways "
                    f"{max(1, running)}`.",
                )
            announce(f"{service['Spec']['Name']}: {running} of {wanted} replicas up")
            time.sleep(POLL)


def jobs_answer(engine: Engine, seconds: float) -> bool:
    """Return whether the jobs' process answers within `seconds`."""
    give_up = time.monotonic() + seconds
    while (left := give_up - time.monotonic()) > 0:
        with (
            contextlib.suppress(FunkerError),
            contextlib.closing(open_controller(engine)) as controller,
        ):
            asked = question(jobs_admin_api.ls(limit=1), deadline=left)
            if isinstance(controller.run(asked), Result):
                return True
        time.sleep(POLL)
    return False


def silent_jobs(engine: Engine) -> ControllerFailed:
    """The jobs' process runs but doesn't answer, perhaps because of its database."""
    return failed(engine, components.parts(engine)["jobs"], "runs, but doesn't answer")


def _router_status(engine: Engine, *, questions: int = _QUESTIONS) -> RouterStatus | None:
    """Return the router's status, if possible with the reconciler's report. None: no router."""
    try:
        with contextlib.closing(open_controller(engine)) as controller:
            for _ in range(questions):
                status = RouterStatus.from_json(controller.query("status"))
                if status.snapshot_age_s is not None:
                    break
                time.sleep(POLL)
            return status
    except FunkerError:
        return None


def started(engine: Engine, service: Service) -> TaskWatch:
    """Return when a replica of the service is up."""
    watch = TaskWatch(service["Spec"]["Name"], service["Spec"]["TaskTemplate"], wanted=1)
    try:
        wait_for_tasks(watch, functools.partial(Services(engine).tasks, service))
    except DeployFailed as error:
        raise failed(engine, service, "doesn't come up", error.message) from error
    except NoNodeFits as error:
        error.hint = "See `docker node ls` and the constraints in FUNKER_PLACEMENT."
        raise
    return watch


def failed(engine: Engine, service: Service, problem: str, details: str = "") -> ControllerFailed:
    """Return an error with the part's last output."""
    name = service["Spec"]["Name"]
    return ControllerFailed(
        f"{name} {problem}{': ' + details if details else ''}",
        hint=f"See `docker service ps --no-trunc {name}`.",
        output_tail=logs.tail(engine, service, _TAIL),
    )
