"""Readiness checks: waits until a service's new replicas are up and have loaded their handler.

A version only passes on evidence: a pong from a replica that has loaded its handler, or a call that
a one-shot replica has served.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Sequence

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    NetworkUnusable,
    NoNodeFits,
    Overtaken,
    Unverified,
)
from funker.backends.operations.locks import require_lock
from funker.backends.policy.url_check import UrlCheck
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.relay.process import open_relay
from funker.backends.swarm.rollout.outside_changes import reread
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    isolation_of,
)
from funker.backends.swarm.services.tasks import (
    ACTIVE_STATES,
    POLL_INTERVAL_S,
    PROGRESS_TIMEOUT_S,
    TaskWatch,
    state_of,
)
from funker.progress_log import report_progress
from funker.protocol.errors import CallError
from funker.protocol.messages import Pong
from funker.util.url_statuses import NO_RESPONSE

#: Time after which loading counts as slow, and the progress shows the replica's last log line.
_SLOW_LOAD_S = 10.0
#: Timeout for a running replica to reply to its first ping.
_FIRST_PONG_TIMEOUT_S = 15.0
#: How long to keep replacing relays that fail. A relay exits with its node's anchor, may be
#: unresponsive for 30 s on a busy node, and can't start while the managers elect a leader.
RELAY_RETRY_TIMEOUT_S = 45.0
#: Delay before a failed relay is replaced.
_RELAY_RETRY_DELAY_S = 1.0
#: How long to wait for idle old replicas to stop once the swarm is shutting them down.
_IDLE_STOP_TIMEOUT_S = 5.0
#: The states of a replica that has loaded its handler.
_LOADED_STATES = ("idle", "busy")

#: Pings the service's replicas, and returns the most informative pong.
Ping = Callable[[], Pong]


def wait_for_update(engine: Engine, service: Service) -> None:
    """Wait until a new replica has loaded its handler, and the old replicas accept no more calls.

    Raises `DeployFailed`, `NoNodeFits`, `ImageMissing`, `Unverified` or `Overtaken`.
    """
    services = Services(engine)
    name = service["Spec"]["Name"]
    replicas = desired_replicas(service["Spec"]) or 1
    watch = TaskWatch(name, service["Spec"]["TaskTemplate"], desired=replicas)

    def fetch() -> list[Task]:
        latest = reread(services, service)
        # The autoscaler may remove some of the new replicas.
        if (wanted := desired_replicas(latest["Spec"])) is not None:
            watch.desired = min(watch.desired, wanted)
        return services.tasks(service)

    def wait(ping: Ping) -> None:
        _wait_for_handler(
            watch,
            ping,
            fetch,
            last_output=lambda: logs.tail(engine, service, 1, watch.tasks),
            is_new=lambda pong: not pong.replica or _task_of(pong) in watch.tasks,
            is_one_shot=isolation_of(service["Spec"]) == "container",
        )

    try:
        wait_for_tasks(watch, fetch)
        _with_relay(engine, service, watch, fetch, wait)
    except Overtaken:
        raise
    except DeployFailed as error:
        error.output_tail = error.output_tail or logs.tail(
            engine, service, logs.ERROR_TAIL_LINES, watch.tasks
        )
        raise
    _wait_for_old_versions(watch, fetch)


def wait_for_preflight(
    engine: Engine,
    service: Service,
    watch: TaskWatch,
    fetch: Callable[[], list[Task]],
    *,
    stable_s: float,
    url_check: UrlCheck | None = None,
) -> Pong:
    """Return the pong of a preflight replica once it has loaded its handler and stayed up.

    Raises the same errors as `wait_for_update`.
    """

    def wait(ping: Ping) -> Pong:
        pong = _wait_for_handler(
            watch, ping, fetch, last_output=lambda: logs.tail(engine, service, 1)
        )
        assert pong is not None
        _require_stable(watch, ping, fetch, pong, stable_s)
        if url_check and pong.url_statuses is not None:
            url_check.judge_preflight(
                lambda: _url_statuses(ping()),
                lambda: logs.tail(engine, service, logs.ERROR_TAIL_LINES),
            )
        return pong

    wait_for_tasks(watch, fetch)
    return _with_relay(engine, service, watch, fetch, wait)


def _url_statuses(pong: Pong) -> Sequence[int]:
    """Return the result of a preflight's URL check. Empty if the pong doesn't have it yet."""
    return [NO_RESPONSE] if pong.crash else pong.url_statuses or []


def has_loaded(engine: Engine, service: Service) -> bool:
    """Whether a replica of the service's current spec is confirmed to have loaded its handler.

    Waits for a replica that is loading, because with `isolation: container` each call starts a new
    one.
    """
    name = str(service["Spec"]["Name"])
    watch = TaskWatch(name, service["Spec"]["TaskTemplate"], desired=0)
    deadline = time.monotonic() + _SLOW_LOAD_S
    with (
        contextlib.suppress(BackendError, CallError),
        contextlib.closing(open_relay(engine, service)) as relay,
    ):
        while time.monotonic() < deadline:
            pong = relay.ping(name)
            watch.observe(Services(engine).tasks(service), time.monotonic())
            if pong.state == "failed":
                return False
            if pong.state in _LOADED_STATES and (not pong.replica or _task_of(pong) in watch.tasks):
                return True
            time.sleep(POLL_INTERVAL_S)
    return False


def wait_for_tasks(
    watch: TaskWatch, fetch: Callable[[], list[Task]], *, total: int | None = None
) -> None:
    """Poll the tasks until every slot has been up, and report the progress out of `total`."""
    last_summary = ""
    while True:
        tasks = fetch()
        done = watch.observe(tasks, time.monotonic())
        if (summary := watch.summary(tasks, total)) != last_summary:
            last_summary = summary
            report_progress(summary)
        if done:
            return
        time.sleep(POLL_INTERVAL_S)  # the swarm emits no task events


def _with_relay[T](
    engine: Engine,
    service: Service,
    watch: TaskWatch,
    fetch: Callable[[], list[Task]],
    wait: Callable[[Ping], T],
) -> T:
    """Call `wait` with a relay, and retry with a new relay if it fails. Raises `Unverified`."""
    name = str(service["Spec"]["Name"])
    deadline = math.inf
    while True:
        try:
            with engine.errors():
                if deadline < math.inf:  # on a retry: a crash fails the deploy even without a relay
                    watch.observe(fetch(), time.monotonic())
                    _require_no_failure(watch, "before it is ready", only_crashes=True)
                with contextlib.closing(open_relay(engine, service)) as relay:
                    return wait(lambda: relay.ping(name))
        except DeployFailed, NoNodeFits:
            raise
        except NetworkUnusable as error:  # a retry wouldn't help
            raise Unverified(watch.name, error.message, hint=error.hint) from error
        except (BackendError, CallError) as error:  # the relay has failed, not the function
            now = time.monotonic()
            deadline = min(deadline, now + RELAY_RETRY_TIMEOUT_S)
            if now >= deadline:
                hint = "See `docker node ls` and `funker nodes`, and try again."
                raise Unverified(watch.name, error.message, hint=hint) from error
            report_progress(f"{watch.name}: can't reach the new replica yet: {error.message}")
        time.sleep(_RELAY_RETRY_DELAY_S)


def _wait_for_handler(
    watch: TaskWatch,
    ping: Ping,
    fetch: Callable[[], list[Task]],
    *,
    last_output: Callable[[], str],
    is_new: Callable[[Pong], bool] = lambda _: True,
    is_one_shot: bool = False,
) -> Pong | None:
    """Return the pong of a new replica that has loaded its handler.

    Returns None if the replicas are one-shot, and one has served a call and exited before a ping
    reached it.
    """
    started = math.inf
    report_progress(f"{watch.name}: checking whether the handler is loaded")
    has_replied = False
    timeout_s = _FIRST_PONG_TIMEOUT_S
    is_slow = False
    while watch.desired:
        require_lock(watch.name)
        pong = ping()
        # The first ping also waits for the relay to start, which takes seconds on a busy node.
        started = min(started, time.monotonic())
        if not is_new(pong) or pong.state == "absent":  # old replicas may reply too
            tasks = fetch()
            watch.observe(tasks, time.monotonic())
            if is_one_shot and watch.has_served:
                return None
            if watch.is_moving(tasks):
                watch.start_over(tasks, time.monotonic())
                wait_for_tasks(watch, fetch)
                started = time.monotonic()
        if pong.state != "absent":  # under load, old replicas may reply for long in its place
            timeout_s = PROGRESS_TIMEOUT_S
        if is_new(pong):
            has_replied = has_replied or pong.state != "absent"
            if pong.state in _LOADED_STATES:
                return pong
            if pong.state == "failed":
                raise DeployFailed(
                    f"{watch.name} can't load its handler: {pong.message}",
                    traceback=pong.traceback,
                )
        waited = time.monotonic() - started
        if waited > _SLOW_LOAD_S and not is_slow:
            is_slow = True
            report_progress(f"{watch.name}: still loading. {last_output()}".rstrip())
        # A replica that takes too long to load reports the failure itself, before this timeout.
        if waited > timeout_s:
            problem = (
                "is still loading its handler"
                if has_replied
                else "runs, but doesn't reply to pings"
            )
            raise DeployFailed(
                f"{watch.name} {problem} after {waited:.0f}s",
                hint=f"See `funker logs {watch.name}`.",
            )
        time.sleep(POLL_INTERVAL_S)
    if not has_replied:
        _require_no_failure(watch, "before it is ready")
    raise Unverified(watch.name, "it was scaled to zero meanwhile")


def _require_stable(
    watch: TaskWatch, ping: Ping, fetch: Callable[[], list[Task]], first: Pong, seconds: float
) -> None:
    """Raise `DeployFailed` if the preflight replica crashes within `seconds`."""
    if not seconds:
        return
    report_progress(f"{watch.name}: checking that it stays up for {seconds:g}s")
    stable_at = time.monotonic() + seconds
    pong = first
    watch.failures.clear()
    # An unresponsive replica may be slow or dead, so only a pong ends the wait.
    while time.monotonic() < stable_at or pong.state not in _LOADED_STATES:
        time.sleep(POLL_INTERVAL_S)
        pong = ping()
        watch.observe(fetch(), time.monotonic())
        if pong.crash:
            raise DeployFailed(f"{watch.name} crashes after it is ready: its process {pong.crash}")
        _require_no_failure(watch, "after it is ready")
        # A replacement replica reports no crash.
        is_restarted = pong.state != "absent" and (
            pong.state not in _LOADED_STATES or pong.session != first.session
        )
        if is_restarted:
            raise DeployFailed(f"{watch.name} crashes after it is ready")
        if time.monotonic() > stable_at + _FIRST_PONG_TIMEOUT_S:
            raise DeployFailed(f"{watch.name} stops replying to pings after it is ready")


def _require_no_failure(watch: TaskWatch, when: str, *, only_crashes: bool = False) -> None:
    """Raise `DeployFailed` if a new task has failed. `only_crashes` ignores node failures."""
    errors = {
        error for error in watch.failures.values() if "non-zero exit" in error or not only_crashes
    }
    if errors:
        causes = " ".join(sorted(errors)).strip() or "no reason is known"
        raise DeployFailed(f"{watch.name} ends {when}: {causes}")


def _task_of(pong: Pong) -> str:
    return pong.replica.rpartition(".")[2]


def _wait_for_old_versions(watch: TaskWatch, fetch: Callable[[], list[Task]]) -> None:
    """Poll until the replicas of other versions accept no more calls.

    The swarm stops idle replicas immediately. Busy ones finish their call, however long it takes.
    """
    deadline = time.monotonic() + PROGRESS_TIMEOUT_S
    while True:
        tasks = fetch()
        now = time.monotonic()
        watch.observe(tasks, now)
        old_tasks = [task for task in tasks if task["ID"] not in watch.tasks]
        old_tasks = [task for task in old_tasks if state_of(task) in ACTIVE_STATES]
        if all(task.get("DesiredState") not in ("running", "ready") for task in old_tasks):
            deadline = min(deadline, now + _IDLE_STOP_TIMEOUT_S)
        if not old_tasks or now > deadline:
            return
        time.sleep(POLL_INTERVAL_S)
