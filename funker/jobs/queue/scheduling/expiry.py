"""Fails waiting jobs without a call: at their deadline, or if their handler never loads."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_DUE, IS_HELD, MAY_EXPIRE, jobs
from funker.jobs.queue import callbacks, concurrency_keys, parents
from funker.jobs.queue.hidden_errors import hide_in_transition
from funker.jobs.queue.retries import LOAD_WAIT_HINT, MAX_LOAD_WAIT_S
from funker.jobs.queue.store import DueJob, Job, State, Store, Transition
from funker.protocol.errors import InitFailed
from funker.protocol.key_permissions import ANONYMOUS_OWNER
from funker.protocol.messages import Error
from funker.telemetry.job_backlog import JobCapacity

#: Maximum number of jobs to fail per transaction.
EXPIRY_BATCH_SIZE = 200
EXPIRED = Error(code="deadline_exceeded", message="the job's deadline passed while it waited")
_ENDED = Transition(State.DEAD, error={"code": EXPIRED.code, "message": EXPIRED.message})

_c = jobs.c


def _mark_dead(selected: sa.Select[str]) -> Prepared:
    batch = selected.limit(EXPIRY_BATCH_SIZE).with_for_update(skip_locked=True)
    return Prepared(
        jobs.update()
        .where(_c.id.in_(batch))
        .values(state=State.DEAD, is_due=False, is_held=False)
        .returning(_c.id, _c.function, _c.share, _c.parent, _c.callback)
    )


_mark_expired = _mark_dead(
    sa.select(_c.id).where(MAY_EXPIRE, _c.expires_at <= sa.bindparam("now")).order_by(_c.expires_at)
)
_has_waited = (_c.function == sa.bindparam("of_function"), _c.due_at <= sa.bindparam("before"))
#: Held jobs come first, because their admission would restart their wait.
_mark_unloadable = [
    _mark_dead(sa.select(_c.id).where(place, *_has_waited)) for place in (IS_HELD, IS_DUE)
]


def is_expired(job: Job | DueJob, now: float) -> bool:
    return job.expires_at is not None and now >= job.expires_at


def expire(store: Store, now: float) -> list[str]:
    """Fail up to `EXPIRY_BATCH_SIZE` expired jobs, and return their IDs."""
    with store.transaction():
        rows = store.execute(_mark_expired, now=now, ended_at=now, error=json.dumps(_ENDED.error))
        return _announce(store, rows, _ENDED, now)


def expire_unloadable(store: Store, capacities: Mapping[str, JobCapacity], now: float) -> list[str]:
    """Like `expire`, for the jobs that have waited `MAX_LOAD_WAIT_S` for their handler to load."""
    for function, capacity in capacities.items():
        if capacity.load_error_age_s < MAX_LOAD_WAIT_S:
            continue
        error = {
            "code": InitFailed.code,
            "message": capacity.load_error,
            "hint": LOAD_WAIT_HINT,
        }
        values = {"ended_at": now, "error": json.dumps(error), "before": now - MAX_LOAD_WAIT_S}
        with store.transaction():
            for update in _mark_unloadable:
                if rows := store.execute(update, of_function=function, **values):
                    return _announce(store, rows, Transition(State.DEAD, error=error), now)
    return []


def _announce(store: Store, rows: Sequence[Any], ended: Transition, now: float) -> list[str]:
    """Pass the end of these jobs on to whatever waits for it, and return their IDs."""
    for function, concurrency_key in {(row.function, row.share) for row in rows}:
        concurrency_keys.admit(store, function, concurrency_key, now)
    for row in rows:
        store.notify(f"ended {row.id}")
        if row.parent:
            parents.wake_parent(store, row.id, now)
        if row.callback and (job := store.locked(row.id)):
            # A load error quotes the function.
            is_hidden = job.caller == ANONYMOUS_OWNER and ended != _ENDED
            visible = hide_in_transition(ended, job) if is_hidden else ended
            store.add(callbacks.create(job, visible, now), now)
    return [row.id for row in rows]
