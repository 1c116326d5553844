"""The `funker.jobs` requests that cancel jobs."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Sequence

from pydantic import Field

from funker.jobs.api.context import (
    JobsContext,
    JobsRequest,
    NoSuchJob,
    SingleJobRequest,
    in_batches,
)
from funker.jobs.queue import callbacks, descendants, serialize
from funker.jobs.queue.store import FINAL, Job, State, Store, Transition
from funker.protocol.messages import Call

#: How long a cancel request waits for running jobs to stop.
CANCEL_TIMEOUT_S = 5.0


class Cancel(SingleJobRequest):
    """Cancel a job and its descendants, and return its status.

    `cancelled_children` counts the descendants, and `unconfirmed` those of them that aren't known
    to have stopped. Each is omitted if there are none.
    """

    do = "cancel"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        job = await jobs.find(self.id, call.caller)
        deadline = time.monotonic() + CANCEL_TIMEOUT_S
        await _cancel(jobs, [job.id], deadline, count_as="cancelled")
        counts = await _cancel_descendants(jobs, [job.id], deadline)
        return serialize.describe(await jobs.find(job.id, call.caller)) | counts


class CancelAll(JobsRequest):
    """Cancel a function's unfinished jobs, and return how many were `cancelled`.

    Their descendants are cancelled and counted as in `Cancel`.
    """

    do = "cancel_all"
    function: str = Field(min_length=1)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        caller = await jobs.visible_owner(call.caller)

        def unfinished(store: Store) -> list[str]:
            # Waiting jobs first, or they would start in place of the cancelled running ones. They
            # are read again, because another process may have suspended a job in the meantime.
            states = (State.WAITING, State.RUNNING, State.WAITING)
            ids = (id for state in states for id in store.ids(self.function, state, caller=caller))
            return [*dict.fromkeys(ids)]

        return await cancel_trees(jobs, await jobs.store_thread.run(unfinished))


class CancelWaiting(JobsRequest):
    """Cancel all waiting jobs of removed functions without callbacks, and their descendants."""

    do = "cancel_waiting"
    functions: tuple[str, ...] = Field(max_length=1000)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        caller = await jobs.visible_owner(call.caller)

        def cancel(store: Store) -> list[str]:
            ids = [
                id
                for function in self.functions
                for id in store.ids(function, State.WAITING, caller=caller)
            ]
            return [id for id in ids if store.cancel(id, time.time())]

        for id in (cancelled := await jobs.store_thread.run(cancel)):
            jobs.runner.notify_ended(id)
        await _cancel_descendants(jobs, cancelled, deadline=0.0)
        return {"cancelled": len(cancelled)}


async def cancel_trees(jobs: JobsContext, ids: Sequence[str]) -> dict[str, int]:
    """Cancel jobs in this order, then their descendants, and return the counts of `CancelAll`."""
    deadline = time.monotonic() + CANCEL_TIMEOUT_S
    counts = await _cancel(jobs, ids, deadline, count_as="cancelled")
    counts.update(await _cancel_descendants(jobs, ids, deadline))
    return dict(counts)


async def _cancel_descendants(
    jobs: JobsContext, ids: Sequence[str], deadline: float
) -> Counter[str]:
    """Cancel one generation after the other, so that no parent reacts to a cancelled child."""
    counts = Counter[str]()
    known = set(ids)
    while ids:
        batches = await in_batches(jobs, ids, descendants.children_of)
        ids = [*dict.fromkeys(id for batch in batches for id in batch if id not in known)]
        known.update(ids)
        counts.update(await _cancel(jobs, ids, deadline, count_as="cancelled_children"))
    return +counts


async def _cancel(
    jobs: JobsContext, ids: Sequence[str], deadline: float, *, count_as: str
) -> Counter[str]:
    """Cancel jobs, wait for the running ones, and return the counts `count_as` and `unconfirmed`.

    A job that has finished before its cancellation arrived doesn't count. `deadline` limits the
    wait, by the monotonic clock.
    """

    def cancel(store: Store, batch: Sequence[str]) -> dict[str, bool]:
        """Return for each unfinished job whether it was waiting."""
        now = time.time()
        was_waiting = {}
        for job in map(store.locked, batch):
            if job is not None and job.state not in FINAL:
                was_waiting[job.id] = store.cancel(job.id, now)
                if was_waiting[job.id]:
                    store.add(callbacks.create(job, Transition(State.CANCELLED), now), now)
        return was_waiting

    cancelled = [item for batch in await in_batches(jobs, ids, cancel) for item in batch.items()]
    for id, was_waiting in cancelled:
        if was_waiting:
            jobs.runner.notify_ended(id)
        else:
            jobs.runner.cancel(id)
    jobs.runner.wake()
    running = [id for id, was_waiting in cancelled if not was_waiting]
    for id in running:
        if (wait_s := deadline - time.monotonic()) > 0:
            with contextlib.suppress(NoSuchJob):
                await jobs.wait_until_finished(id, "", wait_s)
    batches = await in_batches(jobs, running, _read)
    counts = Counter({count_as: len(cancelled)})
    for job in (job for batch in batches for job in batch):
        if job.state not in FINAL or serialize.is_cancellation_unconfirmed(job):
            counts["unconfirmed"] += 1
        elif job.state != State.CANCELLED:
            counts[count_as] -= 1
    return counts


def _read(store: Store, ids: Sequence[str]) -> list[Job]:
    return [job for job in map(store.locked, ids) if job is not None]
