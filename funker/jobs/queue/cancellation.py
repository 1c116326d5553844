"""The SQL queries that cancel jobs."""

from __future__ import annotations

from funker.jobs.db.database import Database
from funker.jobs.db.schema import IS_RUNNING, IS_WAITING, jobs
from funker.jobs.queue import concurrency_keys, parents

_c = jobs.c


def cancel(database: Database, id: str, now: float) -> bool:
    """Cancel a waiting job, or request the cancellation of a running job.

    Returns whether the job was waiting.
    """
    update = jobs.update().where(_c.id == id)
    cancelled = {"state": "cancelled", "ended_at": now, "is_due": False, "is_held": False}
    with database.transaction() as connection:
        # Clients would raise the error of the last attempt instead of `Cancelled`.
        cancel_waiting = update.where(IS_WAITING).values(**cancelled, error="")
        if row := connection.execute(cancel_waiting.returning(_c.function, _c.share)).first():
            concurrency_keys.admit(database, row.function, row.share, now)
            database.notify(f"ended {id}")
            parents.wake_parent(database, id, now)
            return True
        if connection.execute(update.where(IS_RUNNING).values(unwanted=True)).rowcount:
            database.notify(f"unwanted {id}")
        return False
