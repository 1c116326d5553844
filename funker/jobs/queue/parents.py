"""Resumes suspended jobs, such as a parent whose child job has finished."""

from __future__ import annotations

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import HAS_CHILD, IS_SCHEDULED, jobs, steps

_c = jobs.c
_lock_job = Prepared(sa.select(_c.id).where(_c.id == sa.bindparam("id")).with_for_update())
_update_paused = Prepared(
    jobs.update().where(_c.id == sa.bindparam("of_id"), IS_SCHEDULED, _c.is_paused)
)
_awaits_child = (HAS_CHILD, steps.c.child == sa.bindparam("of_child"), steps.c.state == "waiting")
_select_parents = Prepared(sa.select(steps.c.job).where(*_awaits_child))
_make_child_step_due = Prepared(steps.update().where(*_awaits_child))


def wake_paused(database: Database, id: str, now: float) -> None:
    database.execute(_update_paused, of_id=id, due_at=now, awaits="")


def wake_parent(database: Database, child: str, now: float) -> None:
    """Make the step due that waits for a finished job. Its next call copies the outcome."""
    with database.transaction():
        for (parent,) in database.execute(_select_parents, of_child=child):
            # Without the lock, the parent could be suspended without seeing this.
            database.execute(_lock_job, id=parent)
            database.execute(_make_child_step_due, of_child=child, until=now)
            wake_paused(database, parent, now)
