"""Limits concurrent jobs per concurrency key, so that one tenant can't starve the others.

When a job with a concurrency key becomes due, it is first held. Held jobs are admitted whenever
their key gains a held job or frees a slot. They then join the back of their function's queue.
"""

from __future__ import annotations

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import IS_ADMITTED, IS_HELD, jobs

#: How many jobs per concurrency key may be due or running, unless the job sets a limit.
DEFAULT_CONCURRENCY_LIMIT = 2
#: The highest limit that a job may set.
MAX_CONCURRENCY_LIMIT = 64

_c = jobs.c


def admit(database: Database, function: str, concurrency_key: str, now: float) -> None:
    """Mark held jobs with this key as due, up to the limit of the first job in line."""
    if not concurrency_key:
        return
    same_key = (_c.function == function, _c.share == concurrency_key)
    held = (
        sa.select(_c.id, _c.at_once)
        .where(IS_HELD, *same_key)
        .order_by(_c.priority.desc(), _c.due_at)
    )
    with database.transaction() as connection:
        database.lock()
        active = connection.scalar(sa.select(sa.func.count()).where(IS_ADMITTED, *same_key)) or 0
        if first := connection.execute(held.limit(1)).first():
            next_ids = held.with_only_columns(_c.id).limit(max(first.at_once - active, 0))
            admitted = jobs.update().where(_c.id.in_(next_ids), IS_HELD)
            connection.execute(admitted.values(is_held=False, is_due=True, due_at=now))
