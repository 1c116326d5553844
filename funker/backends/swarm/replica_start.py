"""Waits until a service's new replicas are up and have loaded their handler."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable

from funker.announcements import announce
from funker.backends.errors import BackendError, DeployFailed, Overtaken
from funker.backends.swarm import logs
from funker.backends.swarm.engine import Engine
from funker.backends.swarm.relay_process import open_relay
from funker.backends.swarm.service_reader import Service, policies_of, replicas_wanted
from funker.backends.swarm.services import Services
from funker.backends.swarm.tasks import ALIVE, PATIENCE, POLL, Task, TaskWatch, state_of
from funker.rpc.errors import CallError
from funker.rpc.messages import Pong

#: Lines of the replicas' output in the error of a failed deploy.
OUTPUT_TAIL = 20
#: Seconds after which loading counts as slow. The progress then shows the replica's last output.
_SLOW_S = 10.0
#: Seconds for a running replica to answer its first ping.
_FIRST_PONG_S = 15.0
#: Relays to try. A relay ends with its node's anchor, and may be silent on a busy node.
_RELAYS = 3
#: Seconds for idle replicas to stop.
_IDLE_STOP_S = 5.0


def wait_for_update(engine: Engine, service: Service) -> list[str]:
    """Wait until the new replicas have loaded their handler and the old replicas take no more
    calls.

    Returns warnings.
    """
    services, name = Services(engine), service["Spec"]["Name"]
    number = replicas_wanted(service["Spec"]) or 1
    watch = TaskWatch(name, service["Spec"]["TaskTemplate"], wanted=number)
    autoscaled = policies_of(service).followed is not None

    def fetch() -> list[Task]:
        if autoscaled:  # the autoscaler may remove some of the new replicas
            newest = services.existing(name)
            watch.wanted = min(watch.wanted, replicas_wanted(newest["Spec"]) or 0)
        return services.tasks(service)

    try:
        _, warning = wait_for_version(engine, service, watch, fetch)
    except Overtaken:
        raise
    except DeployFailed as error:
        error.output_tail = error.output_tail or logs.tail(engine, service, OUTPUT_TAIL)
        raise
    if warning:
        return [warning]
    _wait_for_old_versions(watch, fetch)
    return []


def wait_for_version(
    engine: Engine,
    service: Service,
    watch: TaskWatch,
    fetch: Callable[[], list[Task]],
) -> tuple[Pong | None, str]:
    """Wait until the watched replicas are up and one of them has loaded its handler.

    Returns the replica's pong, or a warning if each relay has failed.
    """
    wait_for_tasks(watch, fetch)
    name = str(service["Spec"]["Name"])
    for _ in range(_RELAYS):
        try:
            with contextlib.closing(open_relay(engine, service)) as relay:
                pong = _wait_for_handler(
                    watch,
                    lambda: relay.ping(name),
                    fetch,
                    last_output=lambda: logs.tail(engine, service, 1),
                )
        except DeployFailed:
            raise
        except (BackendError, CallError) as error:  # the relay has failed, not the function
            problem = error.message
        else:
            return pong, ""
    return None, f"couldn't ask whether the handler is loaded: {problem}"


def has_loaded(engine: Engine, service: Service) -> bool:
    """Whether the function's replicas have loaded their handler, as far as they answer.

    Waits for a replica that is loading: with `isolation: container`, each call starts another.
    """
    name = str(service["Spec"]["Name"])
    try:
        with contextlib.closing(open_relay(engine, service)) as relay:
            give_up = time.monotonic() + _SLOW_S
            while (state := relay.ping(name).state) == "boot" and time.monotonic() < give_up:
                time.sleep(POLL)
            return state not in ("boot", "failed")
    except (BackendError, CallError):  # the relay has failed, not the function
        return True


def wait_for_tasks(watch: TaskWatch, fetch: Callable[[], list[Task]]) -> None:
    """Poll until every slot has been up."""
    shown = ""
    while True:
        tasks = fetch()
        done = watch.look(tasks, time.monotonic())
        if (line := watch.summary(tasks)) != shown:
            announce(shown := line)
        if done:
            return
        time.sleep(POLL)  # the swarm sends no events about tasks


def _wait_for_handler(
    watch: TaskWatch,
    ping: Callable[[], Pong],
    fetch: Callable[[], list[Task]],
    *,
    last_output: Callable[[], str],
) -> Pong | None:
    """Return the pong of a new replica that has loaded its handler.

    Returns None if calls used up every new replica before a ping reached it.
    """
    started = time.monotonic()
    announce(f"{watch.name}: asking whether the handler is loaded")
    heard = is_slow = False
    while watch.wanted:  # else the autoscaler has removed all replicas
        pong = ping()
        # Old replicas may answer, too.
        new = not pong.replica or pong.replica.rpartition(".")[2] in watch.tasks
        if not new or pong.state == "absent":
            watch.look(fetch(), time.monotonic())
            if watch.has_served:
                return None
        if not new:
            new = pong.replica.rpartition(".")[2] in watch.tasks
        heard = heard or (new and pong.state != "absent")
        match pong.state:
            case "idle" | "busy" if new:
                return pong
            case "failed" if new:
                raise DeployFailed(
                    f"{watch.name} can't load its handler: {pong.message}",
                    traceback=pong.traceback,
                )
        waited = time.monotonic() - started
        if waited > _SLOW_S and not is_slow:
            is_slow = True
            announce(f"{watch.name}: still loading. {last_output()}".rstrip())
        # After too long a load, the replica itself reports a failure, before PATIENCE ends.
        if waited > (PATIENCE if heard else _FIRST_PONG_S):
            problem = "is still loading its handler" if heard else "runs, but doesn't answer pings"
            raise DeployFailed(
                f"{watch.name} {problem} after {waited:.0f}s",
                hint=f"See `funker logs {watch.name}`.",
            )
        time.sleep(POLL)
    if watch.ended and not heard:
        ends = " ".join(sorted({problem for problem in watch.ended.values() if problem}))
        raise DeployFailed(f"{watch.name} ends before it is ready: {ends or 'no reason is known'}")
    return None


def _wait_for_old_versions(watch: TaskWatch, fetch: Callable[[], list[Task]]) -> None:
    """Poll until replicas of other versions take no more calls.

    The swarm stops idle replicas at once. Busy replicas finish their call, however long.
    """
    give_up = time.monotonic() + PATIENCE
    while True:
        tasks, now = fetch(), time.monotonic()
        watch.look(tasks, now)
        others = [task for task in tasks if task["ID"] not in watch.tasks]
        others = [task for task in others if state_of(task) in ALIVE]
        if all(task.get("DesiredState") not in ("running", "ready") for task in others):
            give_up = min(give_up, now + _IDLE_STOP_S)
        if not others or now > give_up:
            return
        time.sleep(POLL)
