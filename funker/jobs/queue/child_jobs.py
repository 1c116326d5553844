"""Wakes a workflow when one of its child jobs finishes.

The parent has a step that names the child. This module only makes that step due. The parent's next
call copies the child's outcome into it (`steps.finish_due`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sa

from funker.jobs.db.schema import HAS_CHILD, steps

if TYPE_CHECKING:
    from funker.jobs.queue.store import Store

_awaits_child = (HAS_CHILD, steps.c.child == sa.bindparam("of_child"), steps.c.state == "waiting")
_select_parents = sa.select(steps.c.job).where(*_awaits_child)
_make_due = steps.update().where(*_awaits_child)


def wake_parent(store: Store, child: str, now: float) -> None:
    """Call this in the transaction that finishes the job `child`."""
    with store.transaction() as connection:
        for parent in connection.scalars(_select_parents, {"of_child": child}).all():
            store.locked(parent)  # otherwise the parent could be suspended without seeing this
            connection.execute(_make_due, {"of_child": child, "until": now})
            store.wake_paused(parent, now)
