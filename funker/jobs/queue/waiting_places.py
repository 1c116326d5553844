"""Groups a function's suspended jobs by the place where they wait, for the replay check of deploys.

Nothing here writes to the store.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_SUSPENDED, jobs, steps
from funker.jobs.queue import journal, step_rows
from funker.jobs.queue.step_rows import FINAL_STEP_STATES, Step
from funker.jobs.queue.store import State, Store

#: Limit on the jobs that are grouped, oldest first.
MAX_JOBS = 5000
#: For a replay check, every open operation is due after this many seconds.
_NEVER_DUE_S = 86400.0
#: Numbers and IDs in names, as in `mail 17`. They don't make a different place.
_VARIABLE_PART = re.compile(r"\b[0-9a-f-]*\d[0-9a-f-]*\b|\d+")

_select_jobs = Prepared(
    sa.select(jobs.c.id, jobs.c.due_at)
    .where(IS_SUSPENDED, jobs.c.function == sa.bindparam("of_function"))
    .order_by(jobs.c.created_at)
    .limit(MAX_JOBS)
)
_select_outline = Prepared(
    sa.select(steps.c.name, steps.c.state)
    .where(steps.c.job == sa.bindparam("of_job"), steps.c.kind != "")
    .order_by(steps.c.position, steps.c.begun_at)
)


class SuspendedJob(NamedTuple):
    id: str
    due_at: float
    #: The name and the state of each step, in the order in which they began.
    outline: Sequence[tuple[str, str]] = ()


class Place(NamedTuple):
    #: The job to replay: the one that will stay suspended longest.
    id: str
    #: The number of jobs that wait here.
    jobs: int
    #: The first operation that they wait for. Empty if they are about to resume.
    waits_for: str


def suspended_jobs(store: Store, function: str) -> list[SuspendedJob]:
    """Return a function's oldest suspended jobs, without their outlines."""
    return [SuspendedJob(*row) for row in store.execute(_select_jobs, of_function=function)]


def with_outline(store: Store, job: SuspendedJob) -> SuspendedJob:
    rows = store.execute(_select_outline, of_job=job.id)
    return job._replace(outline=[(row.name, row.state) for row in rows])


def places(suspended: Iterable[SuspendedJob]) -> list[Place]:
    """Group jobs by their steps, and return the places in the order in which to check them.

    That is the most crowded place for each awaited name first, and then the others by size.
    """
    groups: dict[tuple[tuple[str, str], ...], list[SuspendedJob]] = {}
    for job in suspended:
        pattern = dict.fromkeys((_pattern(name), state) for name, state in job.outline)
        groups.setdefault(tuple(pattern), []).append(job)
    first_by_name: dict[str, Place] = {}
    others = []
    for group in sorted(groups.values(), key=len, reverse=True):
        job = max(group, key=lambda job: job.due_at)
        waits_for = next((name for name, state in job.outline if state == State.WAITING), "")
        place = Place(job.id, len(group), waits_for)
        if first_by_name.setdefault(_pattern(waits_for), place) is not place:
            others.append(place)
    return [*first_by_name.values(), *others]


def _pattern(name: str) -> str:
    return _VARIABLE_PART.sub("#", name)


def frozen_journal(store: Store, id: str, now: float) -> list[dict[str, Any]]:
    """Return a job's journal, in which everything that its handler hasn't seen is still open.

    So a replay gets no further than the job has got.
    """
    return [_frozen_entry(journal.with_order(step), now) for step in step_rows.of_job(store, id)]


def _frozen_entry(step: Step, now: float) -> dict[str, Any]:
    is_unordered = step.begun_after is None and step.state in FINAL_STEP_STATES
    if not step.kind or step.sequence or is_unordered:
        return journal.entry(step, now)
    still_open = step._replace(state=State.WAITING, until=now + _NEVER_DUE_S)
    return journal.entry(still_open, now) | {"is_awaited": True}
