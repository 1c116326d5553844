"""Starts a debounced job only while no earlier job with its debounce key is in progress.

A job is in progress from its first call to its end, except while it sleeps, or waits for a signal
or a child. So each of its retries precedes its successor, whether the router, the job service or a
workflow's runtime makes that retry.
"""

from __future__ import annotations

from collections.abc import Iterable

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_DEBOUNCED, IS_DUE, IS_RUNNING, jobs
from funker.jobs.queue import concurrency_keys
from funker.jobs.queue.store import WAITS_FOR_ATTEMPT, DueJob, Job, Store

#: When a postponed job is due again without `wake_successor`, as after a cancellation.
RECHECK_INTERVAL_S = 5.0

_c = jobs.c
_same_key = (
    _c.debounce == sa.bindparam("of_key"),
    _c.function == sa.bindparam("of_function"),
    _c.caller == sa.bindparam("of_caller"),
)
_will_continue = _c.started_at.is_not(None) & (
    WAITS_FOR_ATTEMPT | (_c.due_at <= sa.bindparam("now"))
)
_is_key_in_progress = Prepared(
    sa.select(
        sa.exists().where(IS_RUNNING, *_same_key)
        | sa.exists().where(IS_DEBOUNCED, *_same_key, _will_continue)
    )
)
_postpone = Prepared(
    jobs.update()
    .where(_c.id == sa.bindparam("of_id"), IS_DUE, _c.started_at.is_(None))
    .values(is_due=False, awaits_predecessor=True)
    .returning(_c.share)
)
_wake = Prepared(jobs.update().where(IS_DEBOUNCED, *_same_key, _c.awaits_predecessor))


def postpone_successors(store: Store, due: Iterable[DueJob], now: float) -> set[str]:
    """Take the jobs that must wait for a predecessor out of the queue, and return their IDs."""
    postponed = set()
    for job in due:
        if job.debounce and store.execute(_is_key_in_progress, **_key(job), now=now)[0][0]:
            for row in store.execute(_postpone, of_id=job.id, due_at=now + RECHECK_INTERVAL_S):
                postponed.add(job.id)
                # The predecessor may be waiting for this job's place.
                concurrency_keys.admit(store, job.function, row.share, now)
    return postponed


def wake_successor(store: Store, job: Job, now: float) -> None:
    """Make the job that waits for this one due. The next round decides whether it may start."""
    if job.debounce:
        store.execute(_wake, **_key(job), due_at=now)


def _key(job: Job | DueJob) -> dict[str, str]:
    return {"of_key": job.debounce, "of_function": job.function, "of_caller": job.caller}
