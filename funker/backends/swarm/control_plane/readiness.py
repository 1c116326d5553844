"""Waits until the controller works, or raises an error with the reason and the output."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Collection

from funker.announcements import announce
from funker.backends.errors import BackendError, ControllerFailed, DeployFailed, ImageMissing
from funker.backends.swarm import logs
from funker.backends.swarm.control_plane import components
from funker.backends.swarm.engine import Engine
from funker.backends.swarm.relay_process import open_controller
from funker.backends.swarm.replica_start import wait_for_tasks
from funker.backends.swarm.service_reader import Service, replicas_wanted
from funker.backends.swarm.services import Services
from funker.backends.swarm.tasks import POLL, TaskWatch, problem_of, state_of
from funker.rpc.errors import FunkerError
from funker.rpc.jobs import question
from funker.rpc.messages import Result
from funker.rpc.status import RouterStatus

#: Seconds for the router to answer, and for the reconciler to send it the functions.
_PATIENCE = 60.0
#: Questions through one relay. Each new relay would take processor time from the starting parts.
_QUESTIONS = 10
#: Failed containers of a part after which the controller has failed.
_ENDS = 3
#: Final states of updates.
_SETTLED = ("completed", "paused", "rollback_completed", "rollback_paused")
#: Lines of a part's output in an error.
_TAIL = 20

_GOES_ON = "Repeat `funker up` to continue, or remove the services with `funker down`."


def wait(engine: Engine, restarting: Collection[str], *, but: Collection[str] = ()) -> None:
    """Return when all parts run, the router answers, and the reconciler has sent it the functions.

    `restarting` names the services whose containers the swarm is replacing, `but` the parts that
    can't run now.
    """
    parts = components.parts(engine)
    watches = {part: started(engine, each) for part, each in parts.items() if part not in but}
    announce("waiting for the router's answer")
    give_up = time.monotonic() + _PATIENCE
    while True:
        known = None if _under_way(engine, restarting) else _router_status(engine)
        if known is not None and known.snapshot_age_s is not None:
            return
        for part, watch in watches.items():
            watch.look(Services(engine).tasks(parts[part]), time.monotonic())
            if len(watch.ended) >= _ENDS:
                raise _failed(engine, parts[part], "ends again and again")
        if time.monotonic() > give_up:
            if known is None:
                raise _failed(engine, parts["router"], "runs, but doesn't answer")
            raise _failed(engine, parts["reconciler"], "tells the router nothing")
        time.sleep(POLL)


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
            asked = question({"do": "ls", "limit": 1}, deadline=left)
            if isinstance(controller.run(asked), Result):
                return True
        time.sleep(POLL)
    return False


def silent_jobs(engine: Engine) -> ControllerFailed:
    """The jobs' process runs but doesn't answer, perhaps because of its database."""
    return _failed(engine, components.parts(engine)["jobs"], "runs, but doesn't answer")


def _router_status(engine: Engine) -> RouterStatus | None:
    """Return the router's status, if possible with the reconciler's report. None: no router."""
    try:
        with contextlib.closing(open_controller(engine)) as controller:
            for _ in range(_QUESTIONS):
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
        raise _failed(engine, service, "doesn't come up", error.message) from error
    except ImageMissing as error:
        error.hint = f"{error.hint} {_GOES_ON}"
        raise
    except BackendError as error:
        error.hint = f"See `docker node ls` and the constraints in FUNKER_PLACEMENT. {_GOES_ON}"
        raise
    return watch


def _under_way(engine: Engine, names: Collection[str]) -> bool:
    """Whether the swarm has yet to replace containers of these services.

    The swarm sets an update's state a moment after the change. An update never completes if the
    service wants more replicas than there are nodes. Then only the surplus tasks are pending, and
    the others are up to date.
    """
    return any(
        str((service.get("UpdateStatus") or {}).get("State") or "") not in _SETTLED
        and not any(
            state_of(task) == "pending" and "no suitable node" in problem_of(task)
            for task in Services(engine).tasks(service)
        )
        for service in components.services(engine)
        if service["Spec"]["Name"] in names
    )


def _failed(engine: Engine, service: Service, problem: str, details: str = "") -> ControllerFailed:
    name = service["Spec"]["Name"]
    return ControllerFailed(
        f"{name} {problem}{': ' + details if details else ''}",
        hint=f"See `docker service ps --no-trunc {name}`. {_GOES_ON}",
        output_tail=logs.tail(engine, service, _TAIL),
    )
