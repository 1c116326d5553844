"""Sends the calls of due jobs, and stores their outcomes.

- A job is marked as running before its call is sent. The router and the replica retain the outcome
  until it has been stored.
- After a restart, the next process therefore finds every job with a call in flight, and resends
  the call with the same ID. This retrieves the outcome without running the handler again.
- Processes that share a store each hold a lease on their running jobs. A process that can't renew
  its lease abandons its calls before others may take over, so a call never has two callers.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import TypeVar

from funker.client.call_encoding import milliseconds
from funker.client.caller_settings import max_body
from funker.client.transport.event_loop import LoopTransport
from funker.client.transport.router_session import FAILOVER_DELAY_S
from funker.jobs.queue import callbacks, retries, steps
from funker.jobs.queue.hidden_errors import hide_in_transition, must_hide
from funker.jobs.queue.lease import Lease
from funker.jobs.queue.store import FINAL, MAX_DUE_PER_FUNCTION, DueJob, Job, State, Store
from funker.jobs.queue.store_thread import STORE_RETRY_DELAY_S, StoreThread, retry_until_available
from funker.protocol.errors import CallError, FunkerError
from funker.protocol.messages import Call, Error, Result, Withdraw
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import FunctionStatus
from funker.telemetry.function_conditions import is_stopped

log = logging.getLogger(__name__)
T = TypeVar("T")

#: Maximum number of calls in flight. Further jobs wait in the store, not in the router's queue.
MAX_CALLS = 512
#: Maximum number of calls in flight per function.
MAX_PER_FUNCTION = 64
#: Limit on the total body size of the calls in flight. A single larger body is still accepted.
MAX_IN_FLIGHT_BYTES = 128 * 1024 * 1024
#: How long routers and replicas retain calls and outcomes while this process is disconnected.
CALL_RETENTION_S = 600.0
#: Deadline of a call, covering queueing and execution, if its job has no deadline.
DEFAULT_CALL_DEADLINE_S = 7 * 86400.0
#: Maximum interval between polls for due jobs, clock jumps and router changes.
POLL_INTERVAL_S = 1.0
#: Interval between checks for jobs to take over, and for missed cancellations.
RECONCILE_INTERVAL_S = 2.5


class Runner:
    """Runs the jobs in a store. Not thread-safe."""

    def __init__(self, store_thread: StoreThread, router: LoopTransport) -> None:
        self._store_thread = store_thread
        self._router = router
        #: Stopped functions, which have no replicas until a user scales them up. Each is limited to
        #: one call, which waits at the router, so that its backlog can't block other functions.
        self.stopped: set[str] = set()
        #: The functions' call policies, which are the defaults for their jobs' steps.
        self.policies: dict[str, CallPolicy] = {}
        self._running: dict[str, Job] = {}
        # The IDs of the running jobs whose call has ended, and whose outcome is being stored.
        self._ending: set[str] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._wake = asyncio.Event()
        # The futures of `watch_completion`, by job ID.
        self._completion_waiters: dict[str, set[asyncio.Future[None]]] = {}
        self._routers: Mapping[str, int] = {}
        self._lease = Lease(store_thread, on_expiry=lambda: self._abandon(self._running))
        # The lease's term at the last reconciliation, and the time of the next one.
        self._term = 0
        self._reconcile_at = 0.0

    def wake(self) -> None:
        self._wake.set()

    async def run_and_wake(self, work: Callable[[Store], T]) -> T:
        """Run a query that may make jobs due, and start them, if possible in the same commit."""
        # The loop resumes once `work` is queued, and queries run in the order in which they queue.
        self.wake()
        return await self._store_thread.run(work)

    def update_function(self, name: str, status: FunctionStatus) -> None:
        """Record the router's status of a function, which is empty if the function was removed."""
        if is_stopped(status):
            self.stopped.add(name)
        else:
            self.stopped.discard(name)
        if status.policy is None:
            self.policies.pop(name, None)
        else:
            self.policies[name] = status.policy

    @property
    def running(self) -> int:
        """The number of this process's jobs that are running or queued at the router."""
        return len(self._running)

    @property
    def saturated_functions(self) -> list[str]:
        """The functions that have reached their limit of calls in flight."""
        counts = self._counts().items()
        return [name for name, count in counts if count >= max_in_flight(name, self.stopped)]

    def _counts(self) -> Counter[str]:
        return Counter(job.function for job in self._in_flight())

    def _in_flight(self) -> list[Job]:
        return [job for job in self._running.values() if job.id not in self._ending]

    async def run(self) -> None:
        """Run jobs until the connection to the router is closed."""
        async with asyncio.TaskGroup() as tasks:
            renewals = tasks.create_task(self._lease.keep())
            await self._run_jobs()
            renewals.cancel()

    async def _run_jobs(self) -> None:
        # Offset of the wall clock from the monotonic clock. A drop means that it was set back.
        clock_offset = math.inf
        while not self._router.is_closed:
            self._wake.clear()
            if time.monotonic() >= self._reconcile_at or not self._lease.is_current(self._term):
                await self._reconcile()
            previous_offset = clock_offset
            clock_offset = time.time() - time.monotonic()
            if clock_offset < previous_offset - POLL_INTERVAL_S:  # also true in the first iteration
                await self._query(lambda store: store.limit_retry_delays(time.time()))
            wait_s = await self._start_due_jobs()
            if wait_s:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._wake.wait()

    async def listen(self) -> None:
        """Handle notifications from the other processes that share the store."""
        last_error = ""
        while True:
            try:
                async for payload in self._store_thread.store.notifications():
                    last_error = ""
                    self._on_notification(payload)
            except FunkerError as error:
                if error.message != last_error:
                    log.warning(error)
                last_error = error.message
                await asyncio.sleep(STORE_RETRY_DELAY_S)

    def _on_notification(self, payload: str) -> None:
        match payload.split():
            case ["ended", id]:
                self.notify_ended(id)
            case ["unwanted", id] if id in self._running:
                self.cancel(id)
            case []:  # notifications may have been missed, so any job may have finished
                for id in list(self._completion_waiters):
                    self.notify_ended(id)

    @contextlib.contextmanager
    def watch_completion(self, id: str) -> Iterator[asyncio.Future[None]]:
        """Yield a future that resolves when the job may have finished."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._completion_waiters.setdefault(id, set()).add(future)
        try:
            yield future
        finally:
            if waiting := self._completion_waiters.get(id):
                waiting.discard(future)
                if not waiting:
                    del self._completion_waiters[id]

    def notify_ended(self, id: str) -> None:
        for future in self._completion_waiters.pop(id, ()):
            if not future.done():
                future.set_result(None)

    def cancel(self, id: str) -> None:
        """Cancel a job that this process runs. `_reconcile` catches one that is just starting."""
        if (job := self._running.get(id)) is not None:
            self._router.cancel(retries.call_id(job))

    def withdraw(self, job: Job) -> None:
        """Cancel a running job of any process if its call is still queued at the router."""
        self._router.report(Withdraw(id=retries.call_id(job)))

    async def _reconcile(self) -> None:
        """Wait for the lease, and match the calls in flight to the jobs that this process owns."""
        self._term = await self._lease.wait_until_held()
        owned = await self._query(Store.claim_running)
        self._reconcile_at = time.monotonic() + RECONCILE_INTERVAL_S
        self._abandon([id for id in self._running if id not in owned])
        # Query again, because jobs may have finished since the first query.
        untracked_ids = [id for id in owned if id not in self._running]
        if untracked_ids and (
            inherited_jobs := await self._query(lambda store: store.running(untracked_ids))
        ):
            log.info("recovering the outcomes of %d jobs that were running", len(inherited_jobs))
            for job in inherited_jobs:
                self._start(job, resend=True)
            self._routers = {}  # the next check records the current router for these calls
        for id, cancel_requested in owned.items():
            if cancel_requested:
                self.cancel(id)

    def _abandon(self, ids: Iterable[str]) -> None:
        """Detach from the calls of jobs that another process has taken over, or soon may."""
        for id in list(ids):
            if self._router.leave(retries.call_id(self._running[id])):
                del self._running[id]

    async def _start_due_jobs(self) -> float:
        """Start due jobs, and return the seconds until the next check."""
        if not (routers := self._router.routers):
            return POLL_INTERVAL_S / 10
        if not self._routers:
            # The previous process may have died between storing an outcome and acknowledging it.
            for job in await self._query(lambda store: store.last_ended(MAX_CALLS)):
                self._router.settle(retries.call_id(job))
        if self._running and routers.keys() != self._routers.keys():
            ids = list(self._running)
            await self._query(lambda store: store.add_routers(ids, routers))
        self._routers = routers
        self._router.noted(routers)
        counts = self._counts()
        busy = self.saturated_functions
        in_flight_bytes = sum(len(job.body) for job in self._in_flight())
        free = MAX_CALLS - counts.total()

        def begin(store: Store) -> tuple[list[Job], float | None]:
            """Return the jobs to start, and when to look for more."""
            now = time.time()
            due = store.due(now, limit=free, saturated=busy)
            ids = choose(due, counts, in_flight_bytes, self.stopped)
            started = store.begin(ids, now, routers) if ids else []
            if ids and not started:  # another process has taken the jobs
                return [], now + POLL_INTERVAL_S / 100
            has_more = len(started) < len(due) or len(due) >= MAX_DUE_PER_FUNCTION
            return started, now if started and has_more else store.next_due()

        if free <= 0:
            return POLL_INTERVAL_S  # the next job to finish wakes the loop
        started, next_due_at = await self._query(begin)
        for job in started:
            self._start(job)
        return (
            POLL_INTERVAL_S
            if next_due_at is None
            else min(max(next_due_at - time.time(), 0.0), POLL_INTERVAL_S)
        )

    def _start(self, job: Job, *, resend: bool = False) -> None:
        self._running[job.id] = job
        task = asyncio.create_task(self._run(job, self._term, resend=resend))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, job: Job, term: int, *, resend: bool) -> None:
        if resend:
            # After this delay, no router can still dispatch a call from the previous process.
            await asyncio.sleep(FAILOVER_DELAY_S)
            if not await self._query(lambda store: store.running([job.id])):
                del self._running[job.id]  # another process has taken over
                return
        if not self._lease.is_current(term):
            del self._running[job.id]  # `_reconcile` decides who runs the job
            return
        call = _build_call(job, time.time(), resend=resend)
        outcome: Result | Error
        try:
            outcome = await self._router.run_routed(call, waits=True)
        except CallError as error:
            outcome = Error(**error.fields())
        is_hidden = bool(job.callback) and await must_hide(self._router, job.function, job.caller)
        if self._router.is_closed:
            return  # the next process resends the call
        now = time.time()

        def end(store: Store) -> tuple[State, bool]:
            ended = steps.after_call(store, job, outcome, now, self.policies.get(job.function))
            # The job may have been transferred to another key during its call.
            stored = store.locked(job.id) if job.callback else None
            owned = job._replace(caller=stored.caller) if stored else job
            visible = hide_in_transition(ended, job) if is_hidden else ended
            callback = callbacks.create(owned, visible, now, max_body=max_body())
            return ended.state, store.end(job, ended, now, callback)

        state, is_stored = await self._store_outcome(job, end)
        if is_stored:
            self._router.settle(call.id)
        del self._running[job.id]
        if state in FINAL:
            self.notify_ended(job.id)

    async def _store_outcome(self, job: Job, end: Callable[[Store], T]) -> T:
        """Run `end`, and let the next job take this one's place in the same commit."""
        self._ending.add(job.id)
        try:
            with contextlib.suppress(FunkerError):
                return await self.run_and_wake(end)
        finally:
            self._ending.discard(job.id)
        # The job counts against the limits again, so that unstored outcomes can't pile up.
        result = await self._query(end)
        self.wake()
        return result

    async def _query(self, work: Callable[[Store], T]) -> T:
        """Run a query, and retry until it succeeds."""
        return await retry_until_available(lambda: self._store_thread.run(work))


def max_in_flight(function: str, stopped: Container[str]) -> int:
    """Return the maximum number of a function's jobs that may be in flight."""
    return 1 if function in stopped else MAX_PER_FUNCTION


def choose(
    due: Iterable[DueJob],
    counts: Mapping[str, int],
    in_flight_bytes: int,
    stopped: Container[str] = (),
) -> list[str]:
    """Choose the due jobs to start, given the in-flight calls per function and their total size."""
    counts = Counter(counts)
    ids = []
    for id, function, size in due:
        if in_flight_bytes and in_flight_bytes + size > MAX_IN_FLIGHT_BYTES:
            break
        if counts[function] < max_in_flight(function, stopped):
            counts[function] += 1
            in_flight_bytes += size
            ids.append(id)
    return ids


def _build_call(job: Job, now: float, *, resend: bool) -> Call:
    """Build the job's call. `resend` marks a call that may have been sent before."""
    remaining_s = (
        DEFAULT_CALL_DEADLINE_S if job.expires_at is None else max(job.expires_at - now, 0.001)
    )
    return Call(
        id=retries.call_id(job),
        function=job.function,
        timeout_ms=None if job.timeout is None else milliseconds(job.timeout),
        deadline_ms=max(1, milliseconds(remaining_s)),
        idempotent=retries.may_run_twice(job),
        content_type=job.content_type,
        http=json.loads(job.http) if job.http else None,
        caller=job.caller,
        parent=job.parent or None,
        source=f"{'job' if job.source == 'call' else job.source.partition(':')[0]}:{job.id}",
        keep_ms=round(CALL_RETENTION_S * 1000),
        resend=resend,
        routers=json.loads(job.routers) if resend else {},
        body=job.body,
    )
