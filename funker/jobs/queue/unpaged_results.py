"""Keeps the journal within one response for runtimes that can't load it in pages.

Such a runtime, up to release 0.2.0-4, knows no outcome but success and failure. So a child whose
result doesn't fit is a failure to its parent, which may never ask for it.
"""

from __future__ import annotations

import bisect
import itertools
import json

from funker.jobs.queue import step_rows
from funker.jobs.queue.children import result_sizes
from funker.jobs.queue.step_rows import Step
from funker.jobs.queue.steps import MAX_RESULT_BYTES
from funker.jobs.queue.store import Job, State, Store


def drop_excess(store: Store, job: Job) -> list[Step]:
    """Fail the child steps whose unseen results don't fit, and return them.

    Only earlier results count against a child's, so a result that has been sent is never dropped.
    """
    child_bytes = result_sizes.total(store, job.id, of_children=True)
    is_small = child_bytes + result_sizes.total(store, job.id) <= MAX_RESULT_BYTES
    if is_small and not step_rows.has_omitted_result(store, job.id):
        return []
    done = step_rows.result_outline(store, job.id)
    own = sorted((step.ended_at or 0.0, size) for step, size in done if not step.child)
    own_totals = [0, *itertools.accumulate(size for _, size in own)]
    children = [(step, size) for step, size in done if step.child]
    dropped = []
    kept_bytes = 0
    for step, size in sorted(children, key=lambda child: (child[0].child_bytes or 0, -child[1])):
        own_bytes = own_totals[bisect.bisect_left(own, (step.ended_at or 0.0, 0))]
        is_excess = step.child_bytes and own_bytes + kept_bytes + size > MAX_RESULT_BYTES
        if not step.sequence and (is_excess or step.is_result_omitted):
            dropped.append(_fail(store, job, step))
        else:
            kept_bytes += size
    return dropped


def _fail(store: Store, job: Job, outline: Step) -> Step:
    message = (
        f"the job {outline.child} is done, but the job's step results would exceed the limit of "
        f"{MAX_RESULT_BYTES} bytes. Run `funker rebuild {job.function}` for a higher limit"
    )
    failed = outline._replace(
        state=State.DEAD, answer_type="", child_bytes=None, error=json.dumps({"message": message})
    )
    return step_rows.put(store, step_rows.find(store, job.id, outline.name), failed)
