"""Detects stalled work in a running job service, and sends health reports to the router.

- The store fails or hangs.
- The store's disk is nearly full.
- Jobs are due but don't start.
- A scheduled run is overdue.

The router keeps the reports, so they stay available if the store is broken or this process exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.queue.runner import Runner
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import DueJob, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers.dispatcher import TriggeredJobs
from funker.protocol.conditions import Condition
from funker.protocol.errors import CallError, FunkerError
from funker.telemetry.disk_space import JOB_STORE_FULL, DiskSpace

#: Interval between health reports to the router.
REPORT_INTERVAL_S = 5.0
#: Interval between checks of the store. A check that takes longer counts as a store failure.
CHECK_INTERVAL_S = 10.0
#: Timeout for reporting a startup failure before the process exits.
FINAL_REPORT_TIMEOUT_S = 2.0


class StoreErrors:
    """Tracks a store's errors until it recovers. `add` may be called from any thread."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        # The latest error message, and the times of the first and the latest error.
        self._last: tuple[str, float, float] | None = None

    def add(self, error: FunkerError) -> None:
        now = self._clock()
        last = self._last
        self._last = (error.message, last[1] if last else now, now)

    def record_success(self) -> None:
        """Record a successful check, which clears errors older than `CHECK_INTERVAL_S`.

        Newer errors are kept, because some writes can succeed while others fail, as on a full disk.
        """
        if self._last is not None and self._clock() > self._last[2] + CHECK_INTERVAL_S:
            self._last = None

    def condition(self) -> Condition | None:
        if self._last is None:
            return None
        message, since, _ = self._last
        return _store_failure(message, self._clock() - since)


class DueJobs:
    """Tracks how long each function's next due job has been at the head of its queue. Pure."""

    def __init__(self) -> None:
        # By function: the ID of the job at the head of the queue, and when it was first seen there.
        self._heads: Mapping[str, tuple[str, float]] = {}

    def observe(self, due: Iterable[DueJob], running: int, now: float) -> list[Condition]:
        """Return a condition for each function with due jobs.

        `due` lists the jobs that could start, in queue order. `running` is the number in flight.
        """
        heads = {job.function: job.id for job in reversed([*due])}
        previous = self._heads
        self._heads = {
            name: previous[name] if name in previous and previous[name][0] == id else (id, now)
            for name, id in heads.items()
        }
        reason = f", because {running} others run or wait" if running else ""
        return [
            Condition("bad", "due", f"Due jobs don't start{reason}", "", name, now - since)
            for name, (_, since) in self._heads.items()
        ]


class StoreDisk:
    """Tracks whether the disk with the store's file is nearly full."""

    def __init__(self) -> None:
        #: None for a database server, whose disk isn't visible from here.
        self.file: Path | None = None
        self._is_nearly_full = False

    def check(self) -> None:
        """Measure the free space. Blocks if the disk hangs."""
        if self.file is not None:
            with contextlib.suppress(OSError):  # the store reports its own errors
                space = DiskSpace.from_statvfs(os.statvfs(self.file))
                self._is_nearly_full = space.is_nearly_full(was_nearly_full=self._is_nearly_full)

    def conditions(self) -> list[Condition]:
        return [JOB_STORE_FULL] if self._is_nearly_full else []


class Watchdog:
    """Checks the job service's health and reports it to the router. Bound to one event loop."""

    def __init__(self, router: LoopTransport, *, is_paused: bool = False) -> None:
        self.store_errors = StoreErrors()
        self.disk = StoreDisk()
        self._is_paused = is_paused
        self._router = router
        self._due = DueJobs()
        #: The time and the findings of the last check.
        self._last_check: tuple[float, list[Condition]] = (0.0, [])
        #: When the check in progress started, or None between checks.
        self._check_started_at: float | None = None

    async def report(self) -> None:
        while not self._router.is_closed:
            with contextlib.suppress(CallError):  # without a router, no client could read it anyway
                reports = [*self._conditions(), *self.disk.conditions()]
                await self._router.report_conditions(reports)
            await asyncio.sleep(REPORT_INTERVAL_S)

    async def report_startup_failure(self, error: FunkerError) -> None:
        """Report a startup failure. The next process will fail in the same way."""
        with contextlib.suppress(CallError, TimeoutError):
            async with asyncio.timeout(FINAL_REPORT_TIMEOUT_S):
                message = f"the job service can't start: {error.message}"
                failure = Condition("bad", "jobs", message, "see its log")
                await self._router.report_conditions([failure])

    def is_store_healthy(self) -> bool:
        return not any(report.kind == "store" for report in self._conditions())

    def _conditions(self) -> list[Condition]:
        # The other findings depend on the store, so they are stale while it fails.
        if (error := self.store_errors.condition()) is not None:
            return [error]
        elapsed_s = time.monotonic() - (self._check_started_at or time.monotonic())
        if elapsed_s > CHECK_INTERVAL_S:
            return [_store_failure("the job store is not responding", elapsed_s)]
        if self._is_paused:  # overdue jobs and runs are expected
            hint = "check `funker jobs ls`, then run `funker up --resume`"
            return [Condition("bad", "paused", "jobs and schedules are paused", hint)]
        checked_at, reports = self._last_check
        return [report.aged_by(time.monotonic() - checked_at) for report in reports]

    async def run_checks(
        self, store_thread: StoreThread, runner: Runner, triggers: TriggeredJobs
    ) -> None:
        """Periodically probe the store, and check for overdue jobs and scheduled runs."""

        def find(selection: Selection, store: Store) -> tuple[list[DueJob], list[Condition]]:
            now = time.time()
            self.disk.check()
            store.set_metadata("looked", str(round(now)))  # only a write detects a full disk
            heads = store.heads(now, lambda function: min(1, selection.room(function)))
            return [job for head in heads.values() for job in head], triggers.missed(store, now)

        while True:
            self._check_started_at = time.monotonic()
            with contextlib.suppress(FunkerError):  # already recorded in `store_errors`
                due, missed = await store_thread.run(partial(find, runner.selection()))
                self.store_errors.record_success()
                now = time.monotonic()
                self._last_check = now, [*self._due.observe(due, runner.running, now), *missed]
            self._check_started_at = None
            await asyncio.sleep(CHECK_INTERVAL_S)


def _store_failure(reason: str, age_s: float) -> Condition:
    message = f"jobs aren't stored, and don't run: {reason}"
    hint = "check the disk or the database that stores the jobs"
    return Condition("bad", "store", message, hint, age_s=age_s)
