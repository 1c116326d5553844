"""The SQL queries for a job's steps. `steps` and `journal` have the rules."""

from __future__ import annotations

import json
from typing import Any, NamedTuple, TypeVar, cast

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import steps
from funker.jobs.queue import serialize
from funker.jobs.queue.store import Job, State, Store

T = TypeVar("T")

FINAL_STEP_STATES = (State.DONE, State.DEAD, State.CANCELLED)


class Step(NamedTuple):
    """A row of the `steps` table. `answer` is the step's result, or the signal's value."""

    job: str
    name: str
    #: `step`, `sleep`, `wait` or `child`. Empty for a signal that the handler hasn't reached.
    kind: str = ""
    state: str = State.WAITING
    position: int = 0
    attempt: int = 0
    run: str = ""
    failures: int = 0
    #: When a waiting step is due. None while a child job is unfinished.
    until: float | None = None
    answer: bytes | None = None
    answer_type: str = ""
    error: str = ""
    begun_at: float = 0.0
    ended_at: float | None = None
    options: str = ""
    child: str = ""
    #: 1-based position in the order in which the handler saw outcomes, or 0 if unseen.
    sequence: int = 0
    #: The highest `sequence` when the handler reached this step. None if it didn't report one.
    begun_after: int | None = None
    #: Whether the handler saw a cancellation. The step may have a result nevertheless.
    is_cancelled: bool = False
    #: Whether a person has retried the job since the step failed or was cancelled.
    may_rerun: bool = False

    @property
    def unstored_reason(self) -> str:
        """Why the result of a step that has run couldn't be stored. Empty for all other steps."""
        failure = json.loads(self.error) if self.error and self.state == State.RUNNING else {}
        return str(failure.get("message") or "unknown") if failure.get("has_run") else ""

    def option(self, name: str, default: T) -> T:
        return cast("T", json.loads(self.options or "{}").get(name, default))

    def applies_to(self, kind: str) -> bool:
        """Whether this row counts for a step of this kind. See `steps.reserve_for_wait`."""
        return self.option("only_for", kind) == kind

    def is_idempotent(self, job: Job) -> bool:
        return self.option("idempotent", job.idempotent)

    def to_json(self) -> dict[str, Any]:
        fields = {name: getattr(self, name) for name in ("name", "kind", "state", "position")}
        if self.state == State.DONE:
            return fields | serialize.content(self.answer or b"", self.answer_type)
        return fields | ({"failure": json.loads(self.error)} if self.error else {})


_c = steps.c
_of_job = _c.job == sa.bindparam("of_job")
_named = (_of_job, _c.name == sa.bindparam("of_name"))
_select = sa.select(*(_c[name] for name in Step._fields))
_select_one = Prepared(_select.where(*_named))
_select_all = Prepared(_select.where(_of_job).order_by(_c.begun_at, _c.position))
_is_due = (_c.state == State.WAITING) & (_c.kind != "step") & (_c.until <= sa.bindparam("now"))
_has_outcome = (_c.state == State.DONE) | (_c.state == State.DEAD)
_select_news = Prepared(
    _select.where(_of_job, _c.kind != "", _c.sequence == 0, _has_outcome | _is_due)
)
_select_later = Prepared(
    sa.select(_c.name, _c.position, _c.state)
    .where(_of_job, _c.position > sa.bindparam("after"))
    .order_by(_c.position)
)
_select_last_position = Prepared(sa.select(sa.func.max(_c.position)).where(_of_job))
_select_size = Prepared(sa.select(sa.func.sum(sa.func.length(_c.answer))).where(_of_job))
_insert = Prepared(steps.insert())
_update = Prepared(steps.update().where(*_named))
_record_seen = Prepared(steps.update().where(*_named).values(may_rerun=False))


def of_job(store: Store, id: str) -> list[Step]:
    return [Step(*row) for row in store.execute(_select_all, of_job=id)]


def find(store: Store, id: str, name: str) -> Step | None:
    return next((Step(*row) for row in store.execute(_select_one, of_job=id, of_name=name)), None)


def news(store: Store, id: str, now: float) -> list[Step]:
    """Return the steps with an outcome that the handler hasn't seen, and the due ones."""
    return [Step(*row) for row in store.execute(_select_news, of_job=id, now=now)]


def after_position(store: Store, id: str, position: int) -> list[Any]:
    """Return the `name`, `position` and `state` of the later steps, in order."""
    return store.execute(_select_later, of_job=id, after=position)


def last_position(store: Store, id: str) -> int:
    return int(store.execute(_select_last_position, of_job=id)[0][0] or 0)


def result_bytes(store: Store, id: str) -> int:
    """Return the total size of the job's step results."""
    return int(store.execute(_select_size, of_job=id)[0][0] or 0)


def put(store: Store, stored: Step | None, step: Step) -> Step:
    """Store a step, and return it. `stored` is its current row, if it has one."""
    if stored is None:
        store.execute(_insert, **step._asdict())
    elif step != stored:
        store.execute(_update, **step._asdict(), of_job=step.job, of_name=step.name)
    return step


def record_seen(store: Store, id: str, name: str, sequence: int) -> None:
    store.execute(_record_seen, of_job=id, of_name=name, sequence=sequence)
