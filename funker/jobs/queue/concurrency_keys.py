"""Limits concurrent jobs per concurrency key, so that one tenant can't starve the others.

When a job with a concurrency key becomes due, it is first held. Held jobs are admitted whenever
their key gains a held job or frees a slot. They then join the back of their function's queue.
A held job with a higher priority takes the place of an admitted job that hasn't started.
"""

from __future__ import annotations

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_ADMITTED, IS_HELD, jobs

#: How many jobs per concurrency key may be due or running, unless the job sets a limit.
DEFAULT_CONCURRENCY_LIMIT = 2
#: The highest limit that a job may set.
MAX_CONCURRENCY_LIMIT = 1_000_000

_c = jobs.c
_same_key = (_c.function == sa.bindparam("of_function"), _c.share == sa.bindparam("of_key"))
_held = sa.select(_c.id).where(IS_HELD, *_same_key).order_by(_c.priority.desc(), _c.due_at)
_count_admitted = Prepared(sa.select(sa.func.count()).where(IS_ADMITTED, *_same_key))
_select_limit = Prepared(_held.with_only_columns(_c.at_once, _c.priority).limit(1))
_admit_next = Prepared(
    jobs.update()
    .where(_c.id.in_(_held.limit(sa.bindparam("free_slots", type_=sa.Integer))), IS_HELD)
    .values(is_held=False, is_due=True)
)
_outranked = (
    sa.select(_c.id)
    .where(IS_ADMITTED, *_same_key, _c.state == "waiting", _c.priority < sa.bindparam("above"))
    .with_for_update(skip_locked=True)
)
_hold_outranked = Prepared(
    jobs.update()
    .where(_c.id.in_(_outranked))
    .values(is_held=True, is_due=False, due_at=_c.created_at)
)


def admit(database: Database, function: str, concurrency_key: str, now: float) -> None:
    """Mark held jobs with this key as due, up to the limit of the first job in line."""
    if not concurrency_key:
        return
    key = {"of_function": function, "of_key": concurrency_key}
    with database.transaction():
        database.lock()
        if held := database.execute(_select_limit, **key):
            database.execute(_hold_outranked, **key, above=held[0].priority)
            active = database.execute(_count_admitted, **key)[0][0]
            free_slots = max(held[0].at_once - active, 0)
            database.execute(_admit_next, **key, free_slots=free_slots, due_at=now)
