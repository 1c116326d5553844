"""Keeps a function's runs from overlapping. A run is a job of a schedule or of `funker jobs run`.

`triggers.cron` submits no run while another is unfinished. Several can wait all the same, as after
`funker jobs retry`, so a scheduled run is checked again when it starts. A manual run never waits.
"""

from __future__ import annotations

from collections.abc import Iterable

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_DUE, IS_OPEN_RUN, jobs
from funker.jobs.queue.scheduling.predecessors import RECHECK_INTERVAL_S
from funker.jobs.queue.store import DueJob, Job, State, Store

_c = jobs.c
_runs = sa.select(_c.id).where(IS_OPEN_RUN, _c.function == sa.bindparam("of_function"))
_oldest = _runs.order_by(_c.created_at).limit(1)
_select_oldest = Prepared(_oldest)
_select_in_progress = Prepared(_oldest.where((_c.state == State.RUNNING) | _c.is_paused))
_of_id = _c.id == sa.bindparam("of_id")
_select_run = Prepared(sa.select(_c.id).where(_of_id, IS_OPEN_RUN))
_postpone = Prepared(
    jobs.update()
    .where(_of_id, IS_DUE, ~_c.is_manual_run, ~_c.is_paused)
    .values(is_due=False, awaits_predecessor=True)
    .returning(_c.id)
)
_wake = Prepared(jobs.update().where(_c.id.in_(_oldest.where(_c.awaits_predecessor))))


def unfinished(store: Store, function: str) -> str:
    """Return the ID of the function's oldest unfinished run, or ""."""
    return next((row.id for row in store.execute(_select_oldest, of_function=function)), "")


def manual_run_key(function: str) -> str:
    """Return the name of the note with the ID of the function's last manual run."""
    return f"manual-run:1:{function}"  # the number is the version of the format


def last_manual(store: Store, function: str) -> Job | None:
    """Return the function's last manual run, unless it has been removed."""
    id = store.get_metadata(manual_run_key(function))
    return store.get(id, with_input=False) if id else None


def postpone_overlapping(store: Store, starting: Iterable[DueJob], now: float) -> set[str]:
    """Take the runs that must wait for another one out of the queue, and return their IDs."""
    postponed = set()
    busy = set()
    for job in starting:
        if not store.execute(_select_run, of_id=job.id):
            continue
        store.lock()  # another process may be starting a run
        must_wait = job.function in busy or store.execute(
            _select_in_progress, of_function=job.function
        )
        if must_wait and store.execute(_postpone, of_id=job.id, due_at=now + RECHECK_INTERVAL_S):
            postponed.add(job.id)
        busy.add(job.function)
    return postponed


def wake_next(store: Store, job: Job, now: float) -> None:
    """After a run's call, make a postponed run due. The next round decides whether it may start."""
    if job.scheduled_at:
        store.execute(_wake, of_function=job.function, due_at=now)
