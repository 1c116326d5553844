"""The reconcile loop. Its process holds the Docker socket and accepts input only from the router.

Each pass reads the fleet once, runs the controllers on that, sends a snapshot to the router,
receives the router's metrics, and executes the resulting commands. A pass runs when the fleet
changes, and periodically. When the router reports queued calls, the loop scales without observing
first. The tasks of adopted services are observed more often, and start a pass only if they change.

`planner` makes the decisions, and this module does the I/O and reads the clock. While the engine or
the router is unreachable, the loop keeps retrying and logs the error once.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import Any, TypeVar

from funker.backends import open_fleet
from funker.backends.controllers import Controller, Controllers, FleetSnapshot
from funker.backends.errors import BackendError
from funker.backends.interfaces.fleet import Fleet
from funker.backends.models import AdoptedObservation, DeployedFunction, Observation
from funker.protocol.errors import FunkerError
from funker.reconciler import notifications
from funker.reconciler.adopted.prometheus import Prometheus
from funker.reconciler.api import fleet_function
from funker.reconciler.autoscaling.usage import DEFAULT_WINDOWS, Windows
from funker.reconciler.backups import Backups
from funker.reconciler.commands import (
    ActOnAdopted,
    Command,
    LogMessage,
    RepairReplicas,
    RolloutCommand,
    SetReplicas,
)
from funker.reconciler.expiry import Expiry
from funker.reconciler.planner import Planner
from funker.reconciler.recovery import Recovery
from funker.reconciler.rollout.executor import RolloutExecutor
from funker.reconciler.router_link import Link, RouterSilent, SnapshotRefused, open_link
from funker.reconciler.unhealthy import UnhealthyRestarts
from funker.util import process_log

log = logging.getLogger(__name__)

#: Seconds between observations of the fleet while nothing changes.
POLL_INTERVAL_S = 2.0
#: Maximum seconds between snapshots sent to the router.
SNAPSHOT_INTERVAL_S = 3.0
#: Seconds between snapshots while calls are queued, a canary is being evaluated, or the router is
#: unreachable (its replacement starts without any state).
URGENT_SNAPSHOT_INTERVAL_S = 0.5
#: Minimum seconds between observations. Deploying a stack of fifty services causes fifty events.
MIN_OBSERVE_INTERVAL_S = 0.2
#: Initial delay before retrying after a backend error, in seconds. Doubles with each failure.
RETRY_DELAY_S = 0.5
#: Upper bound of that exponential backoff, in seconds.
MAX_RETRY_DELAY_S = 2.0
#: Graceful shutdown timeout for in-flight calls to `funker.fleet`, in seconds.
SHUTDOWN_TIMEOUT_S = 1.0
#: The signals that stop the loop.
SIGNALS = (signal.SIGTERM, signal.SIGINT)

T = TypeVar("T")

#: Seconds without a report from the job service after which the reconciler diagnoses the cause.
JOB_SERVICE_REPORT_TIMEOUT_S = 6.0

#: Returns why the job service can't run, or None.
JobsProblem = Callable[[], FunkerError | None]
#: Returns the functions that are being deployed, which may not be in the fleet yet.
PendingFunctions = Callable[[], Sequence[DeployedFunction]]


class Reconciler:
    """Keeps the functions' replicas and the router's function catalogue up to date."""

    def __init__(
        self,
        fleet: Fleet,
        link: Link,
        rollouts: RolloutExecutor,
        pending_functions: PendingFunctions = lambda: (),
        jobs_problem: JobsProblem = lambda: None,
        controllers: Sequence[Controller[FleetSnapshot]] = (),
        prometheus_url: str = "",
        cpu_windows: Windows = DEFAULT_WINDOWS,
    ) -> None:
        self._prometheus = Prometheus(prometheus_url)
        self._controllers = Controllers([*controllers, self._prometheus])
        self._adopted: Sequence[DeployedFunction] = ()
        self._observe_adopted_at = math.inf
        self._fleet = fleet
        self._jobs_problem = jobs_problem
        self._rollouts = rollouts
        self._pending_functions = pending_functions
        self._link = link
        self._planner = Planner(cpu_windows)
        self._engine = _Reachability("the engine")
        self._router = _Reachability("the router")
        # A fleet isn't thread-safe, so one thread uses it. A second one only waits for changes.
        self._fleet_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-fleet")
        self._watch_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-watch")
        self._rollout_tasks: set[asyncio.Task[None]] = set()
        self._has_loaded_rollouts = False
        #: The last error of each function's rollout, so that retries don't repeat it in the log.
        self._rollout_errors: dict[str, str] = {}
        #: Whether the fleet needs to be observed again.
        self._changed = False
        #: Unprocessed metrics of functions with queued calls.
        self._demand: dict[str, dict[str, Any]] = {}
        #: Wakes `_reconcile_loop` when either of the above changes.
        self._wakeup = asyncio.Event()
        #: Set after each attempt to observe the fleet.
        self._observed = asyncio.Event()

    def engine_error(self) -> str:
        """Return why the last observation of the fleet has failed, or "". Thread-safe."""
        return self._engine.last_error

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch())
            tasks.create_task(self._listen())
            tasks.create_task(self._reconcile_loop())

    async def _watch(self) -> None:
        """Wake the loop when the fleet changes, and every `POLL_INTERVAL_S` seconds."""
        while True:
            # A swarm has no events for tasks, and a deploy waits for the access to widen.
            is_widening = self._planner.old_replicas.withhold_access
            interval_s = URGENT_SNAPSHOT_INTERVAL_S if is_widening else POLL_INTERVAL_S
            try:
                await self._run_in(self._watch_thread, self._fleet.wait, interval_s)
            except BackendError:  # the next observation logs the engine's error
                await asyncio.sleep(RETRY_DELAY_S)
            self._observed.clear()
            self._changed = True
            self._wakeup.set()
            await self._observed.wait()

    async def _listen(self) -> None:
        """Wake the loop when the router reports queued calls."""
        while True:
            demand = await self._link.demand()
            # Not `|= await`: that would load the dict before the await, during which
            # `_reconcile_loop` may replace it.
            self._demand |= demand
            self._wakeup.set()

    async def _reconcile_loop(self) -> None:
        retry_at = 0.0
        sync_at = math.inf
        earliest_observe_at = 0.0
        delay = RETRY_DELAY_S
        while True:
            now = time.monotonic()
            if self._demand:
                demand = self._demand
                self._demand = {}
                if await self._execute(self._planner.on_demand(demand, now)):
                    sync_at = 0.0
                # The router reports demand only when calls arrive, but queued calls that need no
                # replica now may need one soon.
                sync_at = min(sync_at, now + self._snapshot_interval())
            elif now >= earliest_observe_at and (self._changed or now >= retry_at):
                self._changed = False
                earliest_observe_at = now + MIN_OBSERVE_INTERVAL_S
                try:
                    await self._observe()
                    retry_at = math.inf
                    delay = RETRY_DELAY_S
                except BackendError as error:
                    self._engine.record_failure(error)
                    retry_at = time.monotonic() + delay
                    delay = min(delay * 2, MAX_RETRY_DELAY_S)
                sync_at = time.monotonic() + self._snapshot_interval()
                self._observed.set()
            elif now >= self._observe_adopted_at:
                if await self._follow_adopted():
                    sync_at = time.monotonic() + self._snapshot_interval()
            elif now >= sync_at:
                await self._sync_with_router()
                sync_at = time.monotonic() + self._snapshot_interval()
            else:
                observe_at = earliest_observe_at if self._changed else retry_at
                observe_at = max(observe_at, earliest_observe_at)
                await self._sleep_until(min(observe_at, self._observe_adopted_at, sync_at))

    def _snapshot_interval(self) -> float:
        """Return the seconds until the next snapshot, if nothing changes."""
        is_urgent = self._router.is_unreachable or self._planner.is_urgent
        return URGENT_SNAPSHOT_INTERVAL_S if is_urgent else SNAPSHOT_INTERVAL_S

    async def _sleep_until(self, deadline: float) -> None:
        """Sleep until the loop is woken, or until `deadline` on the monotonic clock."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(
                asyncio.get_running_loop().time() + deadline - time.monotonic()
            ):
                await self._wakeup.wait()
        self._wakeup.clear()

    async def _observe(self) -> None:
        """Observe all functions and act on the result. Raises `BackendError`."""
        if not self._has_loaded_rollouts:
            records = await self._run_in(self._fleet_thread, self._rollouts.stored_records)
            self._planner.rollouts.load(records)
            self._has_loaded_rollouts = True
        self._planner.rollouts.begin_observation()
        observed = await self._run_in(self._fleet_thread, self._read_fleet)
        self._engine.record_success()
        self._planner.conditions = observed.conditions
        self._planner.keys = observed.keys
        self._planner.observe_holds(observed.holds)
        self._planner.nat_networks = observed.nat_networks
        self._planner.measurement = observed.measurement
        self._record_adopted(observed.adopted)
        now = time.monotonic()
        commands = self._planner.observe(observed.functions, now)
        await self._sync_with_router(commands + self._planner.observe_adopted(self._adopted, now))

    def _read_fleet(self) -> Observation:
        """Observe the fleet, and run the controllers. Blocks."""
        now = time.monotonic()
        observed = self._fleet.observe()
        unhealthy, adopted = self._planner.unhealthy, observed.adopted.services
        own = self._controllers.run(FleetSnapshot(now, observed.functions, unhealthy, adopted))
        return observed._replace(conditions=[*observed.conditions, *own])

    def _record_adopted(self, observed: AdoptedObservation) -> None:
        self._adopted, valid_for_s, self._planner.traefiks = observed
        self._observe_adopted_at = time.monotonic() + valid_for_s

    async def _follow_adopted(self) -> bool:
        """Observe only the adopted services. If they have changed, act on that and return True."""
        previous = self._adopted, self._planner.traefiks
        try:
            observed = await self._run_in(self._fleet_thread, self._fleet.observe_adopted)
        except BackendError:  # the next complete observation tries again, and logs the error
            self._observe_adopted_at = math.inf
            return False
        self._record_adopted(observed)
        if (self._adopted, self._planner.traefiks) == previous:
            return False
        await self._sync_with_router(self._planner.observe_adopted(self._adopted, time.monotonic()))
        return True

    async def _sync_with_router(self, commands: Sequence[Command] = ()) -> None:
        """Send the latest snapshot to the router, and execute the commands that follow."""
        status = await self._send_snapshot()
        has_jobs_update = status is not None and await self._diagnose_job_service(
            status.get("jobs_age_s")
        )
        commands = [*commands, *self._planner.on_status(status, time.monotonic(), time.time())]
        if await self._execute(commands) or has_jobs_update:
            await self._send_snapshot()

    async def _diagnose_job_service(self, age_s: float | None) -> bool:
        """Diagnose a job service that stopped reporting. Return whether the diagnosis changed."""
        previous = self._planner.jobs_problem
        problem = None
        if age_s is None or age_s > JOB_SERVICE_REPORT_TIMEOUT_S:
            with contextlib.suppress(BackendError):  # the next observation logs the engine's error
                problem = await self._run_in(self._fleet_thread, self._jobs_problem)
        self._planner.jobs_problem = problem
        return str(problem) != str(previous)

    async def _send_snapshot(self) -> dict[str, Any] | None:
        try:
            try:
                status = await self._report()
            except SnapshotRefused:  # a new router needs all functions, which the next one lists
                status = await self._report()
        except RouterSilent as error:
            self._router.record_failure(error)
            return None
        self._router.record_success()
        return status

    async def _report(self) -> dict[str, Any]:
        self._planner.adopted.readings = self._prometheus.readings
        self._planner.adopted.is_stale = self._engine.is_unreachable
        body = self._planner.snapshot(time.monotonic(), time.time(), self._pending_functions())
        status = await self._link.report(body)
        self._planner.on_snapshot_confirmed(status)
        return status

    async def _execute(self, commands: Sequence[Command]) -> bool:
        """Execute the commands. Return whether any replica count has changed."""
        replica_counts = {
            command.name: command.replicas
            for command in commands
            if isinstance(command, SetReplicas)
        }
        for command in commands:
            match command:
                case LogMessage(text, function):
                    log.info(text, extra={"function": function})
                case SetReplicas(name, replicas, reason):
                    log.debug(
                        "%s: %d replicas: %s", name, replicas, reason, extra={"function": name}
                    )
                case RepairReplicas(name):
                    await self._repair_replicas(name)
                case ActOnAdopted():
                    await self._act_on_adopted(command)
                case _:
                    task = asyncio.create_task(self._advance_rollout(command))
                    self._rollout_tasks.add(task)
                    task.add_done_callback(self._rollout_tasks.discard)
        if not replica_counts:
            return False
        errors = await self._run_in(self._fleet_thread, self._fleet.scale, replica_counts)
        for name, replicas in replica_counts.items():
            if name in errors:
                self._planner.on_scale_failed(name, errors[name].message, time.monotonic())
            else:
                self._planner.on_scaled(name, replicas, time.monotonic())
        return len(errors) < len(replica_counts)

    async def _repair_replicas(self, name: str) -> None:
        try:
            revived = await self._run_in(self._fleet_thread, self._fleet.revive, name)
            commands = self._planner.on_repaired(name) if revived else []
        except BackendError as error:
            # Report it for this function only. The next observation logs any engine outage.
            commands = self._planner.on_repair_failed(name, error.message)
        await self._execute(commands)

    async def _act_on_adopted(self, command: ActOnAdopted) -> None:
        try:
            await self._run_in(
                self._fleet_thread, self._fleet.act_on_adopted, command.name, command.action
            )
        except FunkerError as error:
            self._planner.adopted.on_action_failed(command.name, error.message, time.monotonic())
        else:
            self._observe_adopted_at = time.monotonic()

    async def _advance_rollout(self, command: RolloutCommand) -> None:
        """Execute a command of the rollout tracker and those that follow, without blocking."""
        tracker = self._planner.rollouts
        name = command.name
        next_command: RolloutCommand | None = command
        while next_command is not None:
            threads = self._rollouts.threads_for(next_command, self._fleet_thread)
            try:
                stored = await self._run_in(threads, self._rollouts.execute, next_command)
            except Exception as error:  # a bug must not leave the function without an owner
                if self._rollout_errors.get(name) != str(error):
                    is_bug = not isinstance(error, FunkerError)
                    message = "%s: its rollout will be retried: %s"
                    log.warning(message, name, error, exc_info=is_bug, extra={"function": name})
                self._rollout_errors[name] = str(error)
                tracker.on_failed(next_command, time.monotonic())
                return
            self._rollout_errors.pop(name, None)
            next_command = tracker.on_done(next_command, stored, time.monotonic())
            if stored is not None and stored.decided:  # the router has to learn of a decision
                self._changed = True
                self._wakeup.set()

    async def _run_in(self, thread: Executor, function: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(thread, function, *arguments)


class _Reachability:
    """Logs why the engine or the router is unreachable whenever that changes, and its recovery."""

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self.last_error = ""

    @property
    def is_unreachable(self) -> bool:
        return bool(self.last_error)

    def record_failure(self, error: FunkerError) -> None:
        if error.message != self.last_error:
            log.warning(error)
        self.last_error = error.message

    def record_success(self) -> None:
        if self.last_error:
            log.info("%s is reachable again", self._peer)
        self.last_error = ""


async def _serve() -> None:
    try:
        fleet, backend = open_fleet(os.environ)
        api_handler = fleet_function.open_fleet_function(os.environ, backend)
        reconciler = Reconciler(
            fleet,
            open_link(os.environ),
            RolloutExecutor(backend, fleet),
            api_handler.context.deploys.pending_functions,
            backend.jobs_problem,
            [
                Recovery(backend),
                Expiry(backend),
                UnhealthyRestarts(backend),
                Backups(os.environ, backend),
            ],
            os.environ.get("FUNKER_PROMETHEUS", ""),
            Windows(*map(float, os.environ.get("FUNKER_TEST_CPU_WINDOWS", "").split())),
        )
        server = fleet_function.serve(os.environ, api_handler)
    except FunkerError as error:
        log.error(error)
        sys.exit(1)
    notifications.start(os.environ, backend, reconciler.engine_error)
    log.info("started")
    shutdown = asyncio.Event()
    for signum in SIGNALS:
        asyncio.get_running_loop().add_signal_handler(signum, shutdown.set)
    running = asyncio.create_task(reconciler.run())
    await asyncio.wait(
        [running, asyncio.create_task(shutdown.wait())], return_when=asyncio.FIRST_COMPLETED
    )
    if running.done():
        running.result()  # raise its error
    log.info("stopping because of a signal")
    await server.close(SHUTDOWN_TIMEOUT_S)
    # Exit immediately: an engine request may take a minute, and a blocked thread can't be
    # interrupted. Nothing is lost, since all state is in the engine.
    os._exit(0)


def main() -> None:
    """Run `funker-reconciler`. See `open_fleet` and `open_link` for its environment variables."""
    process_log.start("funker-reconciler")
    for signum in SIGNALS:
        signal.signal(signum, lambda *_: os._exit(0))
    asyncio.run(_serve())
