"""Keeps count of the results in a job's journal, and applies the limit for those of children."""

from __future__ import annotations

import json
from typing import Any

import sqlalchemy as sa

from funker.jobs.db import bodies
from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import bodies as body_rows
from funker.jobs.db.schema import jobs, steps

#: Limit on the total size of a job's child results, which each call of its handler keeps in memory.
MAX_CHILD_RESULT_BYTES = 256 * 1024 * 1024

_of_job = steps.c.job == sa.bindparam("of_job")
_select_total = {
    is_child: Prepared(sa.select(sa.func.max(total)).where(_of_job, total.is_not(None)))
    for is_child, total in ((False, steps.c.step_bytes), (True, steps.c.child_bytes))
}
_select_result = Prepared(
    sa.select(jobs.c.answer, jobs.c.answer_id, jobs.c.answer_type, jobs.c.ended_at).where(
        jobs.c.id == sa.bindparam("id"), jobs.c.state == "done"
    )
)


def total(database: Database, id: str, *, of_children: bool = False) -> int:
    """Return the size of the results of the job's steps and signals, or of its children."""
    return int(database.execute(_select_total[of_children], of_job=id)[0][0] or 0)


def child_success(database: Database, id: str, name: str, child: str) -> dict[str, Any]:
    """Return the new columns of a job's step if its child has succeeded, or else {}."""
    if not (rows := database.execute(_select_result, id=child)):
        return {}
    answer, answer_id, answer_type, ended_at = rows[0]
    if answer_id:
        if not bodies.lock(database, body_rows.c.id == answer_id):
            return {}
        answer = bodies.read(database, answer_id)
    done = {"state": "done", "until": ended_at, "ended_at": ended_at}
    size = total(database, id, of_children=True) + len(answer or b"")
    if size <= MAX_CHILD_RESULT_BYTES:
        result = {"answer": answer, "answer_id": answer_id, "answer_type": answer_type}
        return done | result | {"child_bytes": size}
    # The parent may never ask for the result, so it is up to its runtime to stop the job.
    message = (
        f"the child job {child} is done, but the results of the job's children would total {size} "
        f"bytes, the limit is {MAX_CHILD_RESULT_BYTES}. Let children return references to their "
        f"data. To continue, record a smaller result with `funker jobs record {id} {name!r} "
        f"VALUE`. Then run `funker jobs retry {id}`"
    )
    return done | {"error": json.dumps({"message": message})}
