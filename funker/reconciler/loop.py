"""The reconcile loop. Its process holds the Docker socket and accepts input only from the router.

Each pass observes the functions, sends a snapshot to the router, receives the router's metrics, and
executes the resulting commands. A pass runs when the fleet changes, and periodically. When the
router reports queued calls, the loop scales without observing first.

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
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

from funker.backends import open_fleet
from funker.backends.base import Fleet
from funker.backends.errors import BackendError
from funker.backends.models import DeployedFunction
from funker.protocol.errors import FunkerError
from funker.reconciler.api import fleet_function
from funker.reconciler.commands import (
    Command,
    ReleaseCanary,
    RevertDeploy,
    Revive,
    RollBack,
    SetReplicas,
    TellOperator,
    WithdrawCanary,
)
from funker.reconciler.expiry import Expiry
from funker.reconciler.planner import Planner
from funker.reconciler.rollout import canary_release, deploy_revert
from funker.reconciler.router_link import Link, RouterSilent, open_link
from funker.util import process_log

log = logging.getLogger(__name__)

#: Seconds between two looks while nothing changes.
POLL = 2.0
#: Seconds between two reports to the router without a look, and while a report is urgent. It is
#: urgent when the router hasn't answered, since a new router knows nothing yet, and when calls wait
#: for replicas.
ASK, ASK_BUSY = 3.0, 0.5
#: Shortest pause in seconds between two looks: a stack of fifty services comes as fifty changes.
GAP = 0.2
#: Seconds until the backend is asked again after an error: the first time, and at most.
RETRY, RETRY_MAX = 0.5, 2.0
#: Seconds in which calls of `funker.fleet` may end before the process does.
GOODBYE_S = 1.0
#: Seconds until a rollback that couldn't begin is tried again.
REVERT_RETRY_S = 10.0
#: Rollbacks that run at once. A project's functions may all crash for the same reason.
MAX_REVERTS = 4
SIGNALS = (signal.SIGTERM, signal.SIGINT)

T = TypeVar("T")

#: Seconds without a report from the job service after which the reconciler diagnoses the cause.
JOBS_SILENT_S = 6.0

#: Promotes or aborts a canary. Returns False to request a retry.
EndCanary = Callable[[ReleaseCanary | WithdrawCanary], bool]
#: Rolls back a deployed version. Returns False to request a retry.
Revert = Callable[[RevertDeploy], bool]
#: Returns why the job service can't run, or None.
JobsProblem = Callable[[], FunkerError | None]
#: Returns the functions that are being deployed, which may not be in the fleet yet.
BeingDeployed = Callable[[], Sequence[DeployedFunction]]


class Reconciler:
    """Keeps the functions' replicas and the router's function catalogue up to date."""

    def __init__(
        self,
        fleet: Fleet,
        link: Link,
        end_canary: EndCanary,
        coming: BeingDeployed = lambda: (),
        jobs_problem: JobsProblem = lambda: None,
        on_look: Callable[[Sequence[DeployedFunction]], None] = lambda _: None,
        revert: Revert = lambda _: True,
    ) -> None:
        self._revert = revert
        self._on_look = on_look
        self._fleet = fleet
        self._jobs_problem = jobs_problem
        self._end_canary = end_canary
        self._coming = coming
        self._link = link
        self._planner = Planner()
        self._engine = _Contact("the engine")
        self._router = _Contact("the router")
        # A fleet isn't thread-safe, so one thread uses it. A second one only waits for changes.
        self._fleet_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-fleet")
        self._watch_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-watch")
        # Deploys are slow and must not block the loop.
        self._canary_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-canary")
        self._revert_threads = ThreadPoolExecutor(MAX_REVERTS, thread_name_prefix="funker-revert")
        self._deploy_tasks: set[asyncio.Task[None]] = set()
        #: Whether the fleet needs to be observed again.
        self._changed = False
        #: Unprocessed metrics of functions with queued calls.
        self._demand: dict[str, dict[str, Any]] = {}
        #: Wakes `_reconcile_loop` when either of the above changes.
        self._news = asyncio.Event()
        #: Set after each attempt to observe the fleet.
        self._looked = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch())
            tasks.create_task(self._listen())
            tasks.create_task(self._work())

    async def _watch(self) -> None:
        """Wake the loop when the fleet changes, and every `POLL_INTERVAL_S` seconds."""
        while True:
            try:
                await self._run_in(self._watch_thread, self._fleet.wait, POLL)
            except BackendError:  # the next observation logs the engine's error
                await asyncio.sleep(RETRY)
            self._looked.clear()
            self._changed = True
            self._news.set()
            await self._looked.wait()

    async def _listen(self) -> None:
        """Wake the loop when the router reports queued calls."""
        while True:
            demand = await self._link.demand()
            # Not `|= await`: that would load the dict before the await, during which
            # `_reconcile_loop` may replace it.
            self._demand |= demand
            self._news.set()

    async def _work(self) -> None:
        look_at = 0.0
        ask_at = math.inf
        look_at_least = 0.0
        delay = RETRY
        while True:
            now = time.monotonic()
            if self._demand:
                demand = self._demand
                self._demand = {}
                if await self._carry_out(self._planner.on_demand(demand, now)):
                    ask_at = 0.0
            elif now >= look_at_least and (self._changed or now >= look_at):
                self._changed = False
                look_at_least = now + GAP
                try:
                    await self._look()
                    look_at = math.inf
                    delay = RETRY
                except BackendError as error:
                    self._engine.lost(error)
                    look_at = time.monotonic() + delay
                    delay = min(delay * 2, RETRY_MAX)
                ask_at = time.monotonic() + self._pause()
                self._looked.set()
            elif now >= ask_at:
                await self._ask()
                ask_at = time.monotonic() + self._pause()
            else:
                next_look = look_at_least if self._changed else look_at
                await self._until(min(max(next_look, look_at_least), ask_at))

    def _pause(self) -> float:
        """Return the seconds until the next snapshot, if nothing changes."""
        is_urgent = self._router.is_lost or self._planner.is_urgent
        return ASK_BUSY if is_urgent else ASK

    async def _until(self, moment: float) -> None:
        """Sleep until the loop is woken, or until `deadline` on the monotonic clock."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(
                asyncio.get_running_loop().time() + moment - time.monotonic()
            ):
                await self._news.wait()
        self._news.clear()

    async def _look(self) -> None:
        """Observe all functions and act on the result. Raises `BackendError`."""
        observed = await self._run_in(self._fleet_thread, self._fleet.observe)
        self._planner.keys = await self._run_in(self._fleet_thread, self._fleet.keys)
        self._planner.lose_nodes(self._fleet.lost_nodes(), time.monotonic())
        self._engine.answered()
        self._on_look(observed)
        await self._ask(self._planner.see(observed, time.monotonic()))

    async def _ask(self, commands: Sequence[Command] = ()) -> None:
        """Send the latest snapshot to the router, and execute the commands that follow."""
        status = await self._report()
        is_news = status is not None and await self._explain_jobs(status.get("jobs_age_s"))
        commands = [*commands, *self._planner.hear(status, time.monotonic(), time.time())]
        if await self._carry_out(commands) or is_news:
            await self._report()

    async def _explain_jobs(self, age_s: float | None) -> bool:
        """Diagnose a job service that stopped reporting. Return whether the diagnosis changed."""
        before = self._planner.jobs_problem
        problem = None
        if age_s is None or age_s > JOBS_SILENT_S:
            with contextlib.suppress(BackendError):  # the next observation logs the engine's error
                problem = await self._run_in(self._fleet_thread, self._jobs_problem)
        self._planner.jobs_problem = problem
        return str(problem) != str(before)

    async def _report(self) -> dict[str, Any] | None:
        try:
            now = time.monotonic()
            unix = time.time()
            status = await self._link.report(self._planner.snapshot(now, unix, self._coming()))
        except RouterSilent as error:
            self._router.lost(error)
            return None
        self._router.answered()
        return status

    async def _carry_out(self, commands: Sequence[Command]) -> bool:
        """Execute the commands. Return whether any replica count has changed."""
        numbers = {one.name: one.replicas for one in commands if isinstance(one, SetReplicas)}
        for command in commands:
            match command:
                case TellOperator(text, function):
                    log.info(text, extra={"function": function})
                case SetReplicas(name, replicas, reason):
                    log.debug(
                        "%s: %d replicas: %s", name, replicas, reason, extra={"function": name}
                    )
                case Revive(name):
                    await self._revive(name)
                case RollBack(name, version):
                    await self._put_back(name, version)
                case ReleaseCanary() | WithdrawCanary():
                    self._in_background(self._end_canary_in_thread(command))
                case RevertDeploy():
                    self._in_background(self._revert_in_thread(command))
        if not numbers:
            return False
        refused = await self._run_in(self._fleet_thread, self._fleet.scale, numbers)
        for name, replicas in numbers.items():
            if name in refused:
                self._planner.on_not_scaled(name, refused[name].message, time.monotonic())
            else:
                self._planner.on_scaled(name, replicas, time.monotonic())
        return len(refused) < len(numbers)

    async def _revive(self, name: str) -> None:
        try:
            revived = await self._run_in(self._fleet_thread, self._fleet.revive, name)
            follow = self._planner.on_revived(name) if revived else []
        except BackendError as error:
            # Report it for this function only. The next observation logs any engine outage.
            follow = self._planner.on_not_revived(name, error.message)
        await self._carry_out(follow)

    def _in_background(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._deploy_tasks.add(task)
        task.add_done_callback(self._deploy_tasks.discard)

    async def _revert_in_thread(self, command: RevertDeploy) -> None:
        if not await self._run_in(self._revert_threads, self._revert, command):
            self._planner.retry_revert(command.name, time.time() + REVERT_RETRY_S)

    async def _end_canary_in_thread(self, command: ReleaseCanary | WithdrawCanary) -> None:
        if not await self._run_in(self._canary_thread, self._end_canary, command):
            await asyncio.sleep(RETRY_MAX)
            self._planner.retry_canary(command.name)

    async def _put_back(self, name: str, version: str) -> None:
        try:
            done = await self._run_in(self._fleet_thread, self._fleet.put_back, name, version)
        except BackendError as error:
            log.warning("%s can't be rolled back to its previous version: %s", name, error.message)
            return
        if done:
            log.info("%s runs its previous version again", name, extra={"function": name})

    async def _run_in(
        self, thread: ThreadPoolExecutor, function: Callable[..., T], *arguments: object
    ) -> T:
        return await asyncio.get_running_loop().run_in_executor(thread, function, *arguments)


class _Contact:
    """Logs once when the engine or the router becomes unreachable, and once when it recovers."""

    def __init__(self, who: str) -> None:
        self._who = who
        self._trouble = ""

    @property
    def is_lost(self) -> bool:
        return bool(self._trouble)

    def lost(self, error: FunkerError) -> None:
        if error.message != self._trouble:
            log.warning(error)
        self._trouble = error.message

    def answered(self) -> None:
        if self._trouble:
            log.info("%s is reachable again", self._who)
        self._trouble = ""


async def _serve() -> None:
    try:
        fleet, backend = open_fleet(os.environ)
        end_canary = partial(canary_release.carry_out, backend)
        answers = fleet_function.open_fleet_function(os.environ, backend)
        reconciler = Reconciler(
            fleet,
            open_link(os.environ),
            end_canary,
            answers.context.deploys.coming,
            backend.jobs_problem,
            Expiry(backend).see,
            partial(deploy_revert.carry_out, backend),
        )
        services = fleet_function.serve(os.environ, answers)
    except FunkerError as error:
        log.error(error)
        sys.exit(1)
    log.info("started")
    leaving = asyncio.Event()
    for number in SIGNALS:
        asyncio.get_running_loop().add_signal_handler(number, leaving.set)
    running = asyncio.create_task(reconciler.run())
    await asyncio.wait(
        [running, asyncio.create_task(leaving.wait())], return_when=asyncio.FIRST_COMPLETED
    )
    if running.done():
        running.result()  # raise its error
    log.info("stopping because of a signal")
    await asyncio.gather(*(service.close(GOODBYE_S) for service in services))
    # Exit immediately: an engine request may take a minute, and a blocked thread can't be
    # interrupted. Nothing is lost, since all state is in the engine.
    os._exit(0)


def main() -> None:
    """Run `funker-reconciler`. See `open_fleet` and `open_link` for its environment variables."""
    process_log.start("funker-reconciler")
    for number in SIGNALS:
        signal.signal(number, lambda *_: os._exit(0))
    asyncio.run(_serve())
