"""One round of scheduling: fails expired jobs, and marks the selected ones as running."""

from __future__ import annotations

import math
from collections.abc import Container, Mapping
from typing import NamedTuple

from funker.jobs.queue.scheduling import expiry, predecessors, rates, schedule_runs
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import DueJob, Job, Store

#: Delay before the next round if another process has locked the jobs of this one.
CONTENTION_DELAY_S = 0.01


class Round(NamedTuple):
    started: list[Job]
    #: The jobs that were considered, each function's in queue order.
    due: list[DueJob]
    #: The IDs of the jobs that have failed because their deadline has passed.
    expired: list[str]
    #: When the next round is due, unless something changes before.
    next_at: float
    #: What remains for the functions with a rate.
    allowances: Mapping[str, rates.Allowance]


def begin(
    store: Store,
    selection: Selection,
    routers: Mapping[str, int],
    now: float,
    *,
    may_skip_expiry: bool = False,
    without_overlap: Container[str] = (),
) -> Round:
    """Run a round. `routers` may receive the calls of the started jobs.

    With `may_skip_expiry`, expired jobs are looked for only if one is next in its queue.
    `without_overlap` has the functions whose scheduled runs must not overlap.
    """
    expired = []
    if not may_skip_expiry:
        expired = expiry.expire(store, now) or expiry.expire_unloadable(
            store, selection.capacities, now
        )
    allowances = {
        function: rates.allowance(store, function, rate, now, selection.allowances.get(function))
        for function, rate in selection.rates().items()
    }
    if allowances or selection.allowances:
        selection = selection.with_allowances(allowances)
    heads = store.heads(now, selection.candidates)
    due = [job for head in heads.values() for job in head]
    has_expired_head = any(expiry.is_expired(job, now) for job in due)
    if has_expired_head:
        expired = expired or expiry.expire(store, now)
        heads = {
            function: [job for job in head if not expiry.is_expired(job, now)]
            for function, head in heads.items()
        }
    ids = selection.choose(heads)
    chosen = {*ids}
    chosen_jobs = [job for job in due if job.id in chosen]
    postponed = predecessors.postpone_successors(store, chosen_jobs, now)
    exclusive_jobs = (job for job in chosen_jobs if job.function in without_overlap)
    postponed |= schedule_runs.postpone_overlapping(store, exclusive_jobs, now)
    ids = [id for id in ids if id not in postponed]
    started = store.begin(ids, now, routers) if ids else []
    allowances = rates.record(store, started, allowances, now)
    if len(started) < len(ids) or (has_expired_head and not expired):
        return Round(started, due, expired, now + CONTENTION_DELAY_S, allowances)
    may_have_more = bool(has_expired_head or postponed) or any(
        len(head) == selection.candidates(function) and head[-1].id in chosen
        for function, head in heads.items()
    )
    next_at = now if may_have_more else store.next_due()
    times = [math.inf if next_at is None else next_at]
    times += (each.opens_at for each in allowances.values())
    return Round(started, due, expired, min(times), allowances)
