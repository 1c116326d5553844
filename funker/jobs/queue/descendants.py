"""Finds the child jobs of jobs."""

from __future__ import annotations

from collections.abc import Sequence

import sqlalchemy as sa

from funker.jobs.db.schema import HAS_CHILD, jobs, steps
from funker.jobs.queue import retries
from funker.jobs.queue.store import State, Store


def children_of(store: Store, ids: Sequence[str]) -> list[str]:
    """Return the IDs of the jobs' children, finished or not. An ID may be repeated."""
    recorded = sa.select(steps.c.child).where(steps.c.job.in_(ids), HAS_CHILD)
    with store.transaction() as connection:
        return [*connection.scalars(recorded), *_unrecorded_children(store, ids)]


def _unrecorded_children(store: Store, ids: Sequence[str]) -> list[str]:
    """Return the unfinished jobs that a step of the last call has submitted with its own key.

    A journal learns of a child only with the handler's next request, and a handler that returns or
    is cancelled makes none.
    """
    started = [job for job in map(store.locked, ids) if job and job.started_at is not None]
    if not started:
        return []
    # A job that was waiting has the number of its next attempt.
    by_call = {
        retries.call_id(job._replace(attempt=attempt)): job.id
        for job in started
        for attempt in (job.attempt - 1, job.attempt)
    }
    query = sa.select(jobs.c.id, jobs.c.parent, jobs.c.idempotency_key).where(
        jobs.c.state.in_([State.WAITING, State.RUNNING]),
        jobs.c.created_at >= min(job.created_at for job in started),
        jobs.c.parent.in_(by_call),
    )
    with store.transaction() as connection:
        return [
            id
            for id, call, key in connection.execute(query)
            if key and key.startswith(f"{by_call[call]}:")
        ]
