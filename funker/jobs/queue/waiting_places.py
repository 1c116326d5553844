"""Groups a function's unfinished workflows by the place where they are, for the replay check.

They are the suspended jobs, and the running and retrying ones that have steps. Nothing here writes
to the store.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import IS_RETRYING, IS_SUSPENDED, jobs, steps
from funker.jobs.queue import journal, patches, step_rows
from funker.jobs.queue.children.child_waits import UNAWAITED
from funker.jobs.queue.step_rows import FINAL_STEP_STATES, Step
from funker.jobs.queue.store import State, Store

#: Limit on the jobs of each state that are grouped, oldest first.
MAX_JOBS = 5000
#: For a replay check, every open operation is due after this many seconds.
_NEVER_DUE_S = 86400.0
#: Numbers and IDs in names, as in `mail 17`. They don't make a different place.
_VARIABLE_PART = re.compile(r"\b[0-9a-f-]*\d[0-9a-f-]*\b|\d+")

_has_steps = sa.exists().where(steps.c.job == jobs.c.id, steps.c.kind != "")
#: One query for each state, because each has its own index.
_workflows = [
    sa.select(jobs.c.id, jobs.c.due_at, jobs.c.state, jobs.c.is_in_canary).where(
        *in_state, jobs.c.function == sa.bindparam("of_function")
    )
    for in_state in (
        (jobs.c.state == State.RUNNING, _has_steps),
        (IS_SUSPENDED,),
        (IS_RETRYING, _has_steps),
    )
]
_select_jobs = [Prepared(each.order_by(jobs.c.created_at).limit(MAX_JOBS)) for each in _workflows]
_count_jobs = [Prepared(each.with_only_columns(sa.func.count(jobs.c.id))) for each in _workflows]
_select_outline = Prepared(
    sa.select(steps.c.name, steps.c.state, steps.c.kind, steps.c.options)
    .where(steps.c.job == sa.bindparam("of_job"), steps.c.kind != "")
    .order_by(steps.c.position, steps.c.begun_at)
)


class Workflow(NamedTuple):
    id: str
    due_at: float
    #: The name and the state of each step, in the order in which they began.
    outline: Sequence[tuple[str, str]] = ()
    #: What else a replay compares, by name: the kinds, the children's functions, and the patches.
    details: frozenset[tuple[str, ...]] = frozenset()
    is_running: bool = False
    #: Such a job passes the check of its canary's promotion, so it can't represent the others.
    is_in_canary: bool = False


class Place(NamedTuple):
    #: The job to replay: the one that will stay suspended longest.
    id: str
    #: The number of jobs that wait here.
    jobs: int
    #: The first operation that they wait for. Empty if they are about to resume.
    waits_for: str
    is_running: bool = False


def workflows(store: Store, function: str) -> list[Workflow]:
    """Return a function's oldest unfinished workflows, without their outlines."""
    rows = (row for query in _select_jobs for row in store.execute(query, of_function=function))
    by_id = {row.id: row for row in rows}  # a job may change its state between two queries
    return [
        Workflow(id, at, is_running=state == State.RUNNING, is_in_canary=bool(is_in_canary))
        for id, at, state, is_in_canary in by_id.values()
    ]


def count(store: Store, function: str) -> int:
    return sum(store.execute(query, of_function=function)[0][0] for query in _count_jobs)


def with_outline(store: Store, job: Workflow) -> Workflow:
    rows = store.execute(_select_outline, of_job=job.id)
    details = {(_pattern(row.name), row.kind, _child_function(row.options)) for row in rows}
    answers = patches.answers(store, job.id).items()
    details |= {(_pattern(name), "patch", str(answer)) for name, answer in answers}
    outline = [(row.name, row.state) for row in rows]
    return job._replace(outline=outline, details=frozenset(details))


def _child_function(options: str) -> str:
    return str(json.loads(options).get("starts", {}).get("function", "")) if options else ""


def places(unfinished: Iterable[Workflow]) -> list[Place]:
    """Group jobs by their steps, and return the places in the order in which to check them.

    That is the most crowded place for each awaited name first, and then the others by size.
    """
    groups: dict[object, list[Workflow]] = {}
    for job in unfinished:
        pattern = dict.fromkeys((_pattern(name), state) for name, state in job.outline)
        key = (*pattern, job.details, job.is_running, job.is_in_canary)
        groups.setdefault(key, []).append(job)
    first_by_name: dict[str, Place] = {}
    others = []
    for group in sorted(groups.values(), key=len, reverse=True):
        job = max(group, key=lambda job: job.due_at)
        waits_for = next((name for name, state in job.outline if state == State.WAITING), "")
        place = Place(job.id, len(group), waits_for, job.is_running)
        if first_by_name.setdefault(_pattern(waits_for), place) is not place:
            others.append(place)
    return [*first_by_name.values(), *others]


def _pattern(name: str) -> str:
    return _VARIABLE_PART.sub("#", name)


def frozen_journal(store: Store, id: str, now: float) -> list[dict[str, Any]]:
    """Return a job's journal, in which everything that its handler hasn't seen is still open.

    So a replay gets no further than the job has got. An open entry `is_awaited`, and `if_omitted`
    is the verdict on a handler that doesn't reach it.
    """
    stored = [step for step in step_rows.of_job(store, id) if not step.is_early_signal]
    # The start of a child is only a part of the operation that ends with its result.
    outcomes = (step for step in stored if not (step.is_cancelled or step.option("starts", None)))
    last_outcome = max((step.sequence for step in outcomes), default=0)
    return [_frozen_entry(step, now, last_outcome) for step in stored]


def _is_open(step: Step) -> bool:
    is_unordered = step.begun_after is None and step.state in FINAL_STEP_STATES
    return bool(step.kind) and not (step.sequence or is_unordered)


def _frozen_entry(step: Step, now: float, last_outcome: int) -> dict[str, Any]:
    if not _is_open(step):
        return journal.entry(step, now)
    if step.wait_group == UNAWAITED:
        verdict = "compatible"
    elif (step.begun_after or 0) < last_outcome:
        verdict = "unknown"  # it may have lost a race, and even then the handler may await it again
    else:
        verdict = "diverged"
    still_open = step._replace(state=State.WAITING, until=now + _NEVER_DUE_S)
    return journal.entry(still_open, now) | {"is_awaited": True, "if_omitted": verdict}
