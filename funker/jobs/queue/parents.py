"""Resumes suspended jobs, such as a parent whose child job has finished."""

from __future__ import annotations

import sqlalchemy as sa

from funker.jobs.db import bodies
from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import HAS_CHILD, IS_SCHEDULED, IS_UNSEEN, jobs, steps
from funker.jobs.queue.children import child_waits, result_sizes

_c = jobs.c
_lock_job = Prepared(
    sa.select(_c.state, _c.due_at, _c.started_at, _c.open_children)
    .where(_c.id == sa.bindparam("id"))
    .with_for_update()
)
_update_paused = Prepared(
    jobs.update().where(_c.id == sa.bindparam("of_id"), IS_SCHEDULED, _c.is_paused)
)
_is_waiting = steps.c.state == "waiting"
_of_job = steps.c.job == sa.bindparam("of_job")
_named = (_of_job, steps.c.name == sa.bindparam("of_name"))
_select_awaiting = Prepared(
    sa.select(steps.c.job, steps.c.name).where(
        HAS_CHILD, steps.c.child == sa.bindparam("of_child"), _is_waiting
    )
)
_update_step = Prepared(steps.update().where(*_named, _is_waiting).returning(steps.c.wait_group))
_select_open_in_group = Prepared(
    sa.select(steps.c.name)
    .where(_of_job, IS_UNSEEN, _is_waiting, steps.c.until.is_(None))
    .where(steps.c.wait_group == sa.bindparam("group"))
    .limit(1)
)


def wake_paused(database: Database, id: str, now: float) -> None:
    database.execute(_update_paused, of_id=id, due_at=now, awaits="")


def wake_parent(database: Database, child: str, now: float) -> None:
    """Record the end of a job in the steps that wait for it, and resume jobs whose wait can end.

    The step gets a result at once, because the child may be removed before its parent resumes.
    After a failure the step only becomes due, so that a retry of the child counts until then.
    """
    with database.transaction():
        for id, name in database.execute(_select_awaiting, of_child=child):
            _end_step(database, id, name, child, now)


def _end_step(database: Database, id: str, name: str, child: str, now: float) -> None:
    # Without the lock, the parent could be suspended without seeing this.
    if not (locked := database.execute(_lock_job, id=id)):
        return
    parent = locked[0]
    success = result_sizes.child_success(database, id, name, child)
    answer_id = success.get("answer_id", "")
    columns = success | {"answer": None} if answer_id else success or {"until": now}
    if not (updated := database.execute(_update_step, of_job=id, of_name=name, **columns)):
        return
    bodies.refer(database, id, answer_id, success.get("answer"))
    if parent.state != "waiting":
        return
    group = updated[0].wait_group
    open_children = max(parent.open_children - 1, 0)
    resume_at = child_waits.resume_at(
        group,
        now,
        has_succeeded=bool(success),
        is_group_open=bool(database.execute(_select_open_in_group, of_job=id, group=group)),
        open_children=open_children,
        started_at=parent.started_at,
    )
    due_at = parent.due_at if resume_at is None else min(resume_at, parent.due_at)
    database.execute(_update_paused, of_id=id, due_at=due_at, open_children=open_children)
