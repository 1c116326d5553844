"""Fails the waiting jobs whose deadline has passed, wherever they wait, without a call."""

from __future__ import annotations

import json

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import MAY_EXPIRE, jobs
from funker.jobs.queue import callbacks, concurrency_keys, parents
from funker.jobs.queue.store import DueJob, Job, State, Store, Transition
from funker.protocol.messages import Error

#: Maximum number of jobs to fail per transaction.
EXPIRY_BATCH_SIZE = 200
EXPIRED = Error(code="deadline_exceeded", message="the job's deadline passed while it waited")
_ENDED = Transition(State.DEAD, error={"code": EXPIRED.code, "message": EXPIRED.message})

_c = jobs.c
_expired = (
    sa.select(_c.id)
    .where(MAY_EXPIRE, _c.expires_at <= sa.bindparam("now"))
    .order_by(_c.expires_at)
    .limit(EXPIRY_BATCH_SIZE)
    .with_for_update(skip_locked=True)
)
_mark_dead = Prepared(
    jobs.update()
    .where(_c.id.in_(_expired))
    .values(state=State.DEAD, error=json.dumps(_ENDED.error), is_due=False, is_held=False)
    .returning(_c.id, _c.function, _c.share, _c.parent, _c.callback)
)


def is_expired(job: Job | DueJob, now: float) -> bool:
    return job.expires_at is not None and now >= job.expires_at


def expire(store: Store, now: float) -> list[str]:
    """Fail up to `EXPIRY_BATCH_SIZE` expired jobs, and return their IDs."""
    with store.transaction():
        rows = store.execute(_mark_dead, now=now, ended_at=now)
        for function, concurrency_key in {(row.function, row.share) for row in rows}:
            concurrency_keys.admit(store, function, concurrency_key, now)
        for row in rows:
            store.notify(f"ended {row.id}")
            if row.parent:
                parents.wake_parent(store, row.id, now)
            if row.callback and (job := store.locked(row.id)):
                store.add(callbacks.create(job, _ENDED, now), now)
    return [row.id for row in rows]
