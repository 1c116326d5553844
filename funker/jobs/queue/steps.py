"""Durable workflow steps. A step is a named result stored with its job. The first result wins.

    step     completed by the handler, once it has run the step's function
    sleep    completed when its time has passed
    wait     completed by a signal from any authorized caller

The main sequence is the steps that a handler runs one after another, outside of parallel branches.

Invariants:
- A step's function runs only after `begin` has recorded that it is running. Only the job's current
  call can begin a step.
- A step that started but has no result is run again by another execution of the handler only if the
  job or its function is idempotent.
- A step whose function has returned is never marked as failed. If its result can't be stored, it
  stays `running`, and only a person's retry runs it again.
- In the main sequence, a new step is never inserted before a finished one.
- A handler can return any content type, so a result suspends the job only if the stored steps
  confirm it.

All times are by the job service's clock. Callers lock the job's row (`Store.locked`) and stay
within one transaction.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

import sqlalchemy as sa

from funker.jobs.db.schema import steps
from funker.jobs.queue import retries, serialize
from funker.jobs.queue.retries import INITIAL_BACKOFF_S, NO_STEPS, Progress
from funker.jobs.queue.store import Job, State, Store, Transition
from funker.protocol.errors import FunctionError, FunkerError
from funker.protocol.messages import JSON, PAUSE, Error, Result
from funker.protocol.retry_policy import CallPolicy, backoff_delay
from funker.spec.parse.values import MAX_WAIT_S, SpecError, parse_duration
from funker.spec.policies.schedule import Schedule

#: Limit on the total size of a job's step results, because each call loads them in one message.
MAX_RESULT_BYTES = 8 * 1024 * 1024
FINAL_STEP_STATES = (State.DONE, State.DEAD)


class StepRefused(FunkerError):
    """Raised when a step must not run. The job then needs manual intervention."""


class Step(NamedTuple):
    """A row of the `steps` table. `answer` is the step's result, or the signal's value."""

    job: str
    name: str
    #: `step`, `sleep` or `wait`. Empty if a signal arrived before the handler reached this step.
    kind: str = ""
    state: str = State.WAITING
    position: int = 0
    attempt: int = 0
    run: str = ""
    failures: int = 0
    until: float | None = None
    answer: bytes | None = None
    answer_type: str = ""
    error: str = ""
    begun_at: float = 0.0
    ended_at: float | None = None

    @property
    def unstored_reason(self) -> str:
        """Why the result of a step that has run couldn't be stored. Empty for all other steps."""
        failure = json.loads(self.error) if self.error and self.state == State.RUNNING else {}
        return str(failure.get("message") or "unknown") if failure.get("has_run") else ""

    def to_json(self) -> dict[str, Any]:
        fields = {name: getattr(self, name) for name in ("name", "kind", "state", "position")}
        if self.state == State.DONE:
            return fields | serialize.content(self.answer or b"", self.answer_type)
        return fields | ({"failure": json.loads(self.error)} if self.error else {})


# Built only once, because building a statement takes as long as running it.
_c = steps.c
_of_job = _c.job == sa.bindparam("of_job")
_named = (_of_job, _c.name == sa.bindparam("of_name"))
_select = sa.select(*(_c[name] for name in Step._fields))
_select_one = _select.where(*_named)
_select_all = _select.where(_of_job).order_by(_c.begun_at, _c.position)
_select_later = sa.select(_c.name, _c.position, _c.state).where(
    _of_job, _c.position > sa.bindparam("after")
)
_select_size = sa.select(sa.func.sum(sa.func.length(_c.answer))).where(_of_job)
_insert = steps.insert()
_update = steps.update().where(*_named)


def of_job(store: Store, id: str) -> list[Step]:
    return [Step(*row) for row in _rows(store, _select_all, of_job=id)]


def with_defaults(job: Job, policy: CallPolicy | None) -> Job:
    """Return the job with the options for its steps: its own, or else its idempotent function's."""
    if policy is None or not policy.idempotent:
        return job
    step_retries = policy.retries if job.retries is None else job.retries
    return job._replace(idempotent=True, retries=step_retries)


def begin(
    store: Store,
    job: Job,
    now: float,
    *,
    name: str,
    run: str,
    kind: str = "step",
    until: float | str = 0,
    passed: int | None = None,
) -> Step:
    """Begin or replay a step, and return it.

    The step is `running` if this `run` (execution) of the handler must run it now. Otherwise it is
    `waiting` or finished. `passed` is the highest position that the main sequence has replayed, or
    None in a parallel branch. Raises `StepRefused` or `SpecError`.
    """
    stored = _find(store, job.id, name)
    step = stored or Step(job.id, name, begun_at=now)
    if not step.kind:
        step = step._replace(kind=kind, position=_position(store, step, passed))
        if step.state == State.WAITING:
            step = step._replace(until=now if kind == "step" else _resolve_time(until, now))
    if step.unstored_reason:
        raise StepRefused(f"the step {name!r} has run, but {step.unstored_reason}")
    if step.state == State.RUNNING and step.run != run and not job.idempotent:
        raise StepRefused("the replica that ran the step has exited")
    is_due = step.state == State.WAITING and (step.until or 0.0) <= now
    if step.state == State.RUNNING or (is_due and kind == "step"):
        step = step._replace(state=State.RUNNING, attempt=job.attempt, run=run, until=None)
    elif is_due and kind == "sleep":
        step = step._replace(state=State.DONE, answer=b"null", answer_type=JSON, ended_at=now)
    elif is_due:
        timeout_error = json.dumps({"message": f"timed out waiting for the signal {name!r}"})
        step = step._replace(state=State.DEAD, error=timeout_error, ended_at=now)
    elif step.state == State.WAITING:  # recording the attempt allows this call to suspend the job
        step = step._replace(attempt=job.attempt)
    return _put(store, stored, step)


def _position(store: Store, step: Step, passed: int | None) -> int:
    """Return a new step's position in the main sequence, or 0 in a branch. Raises `StepRefused`."""
    if passed is None:
        return 0
    later = sorted(
        _rows(store, _select_later, of_job=step.job, after=passed), key=lambda row: row.position
    )
    overtaken = [row.name for row in later if row.state != State.WAITING]
    if overtaken and step.state != State.DONE:
        raise StepRefused(
            f"the step {step.name!r} is new, but the job has already done {overtaken[0]!r}, which "
            "now comes later or has another name. Deploy code that begins with the same steps, or "
            f"skip the new one with `funker jobs signal {step.job} {step.name!r}`. Then run "
            f"`funker jobs retry {step.job}`"
        )
    return (later[-1].position if later else passed) + 1


def _resolve_time(until: float | str, now: float) -> float:
    """Resolve a duration, timestamp or cron expression to a Unix time. Raises `SpecError`."""
    with contextlib.suppress(SpecError):
        return now + parse_duration(until, max_s=MAX_WAIT_S)
    with contextlib.suppress(ValueError, OverflowError):
        return datetime.fromisoformat(str(until)).timestamp()
    with contextlib.suppress(SpecError):
        return Schedule(str(until)).after(now) or now
    hint = 'Write "2d", a time, or "CRON_TZ=Europe/Berlin 0 9 * * 1-5".'
    raise SpecError("until", f"{until!r} is not a duration, time or schedule", hint=hint)


def complete(
    store: Store, job: Job, now: float, *, name: str, content_type: str, body: bytes
) -> tuple[Step, bool]:
    """Store a step's result, unless the step has already finished.

    Returns the step, and whether this call finished it. Raises `SpecError`.
    """
    stored = _find(store, job.id, name)
    if stored is not None and stored.state in FINAL_STEP_STATES:
        return stored, False
    step = stored or Step(job.id, name, begun_at=now)
    if (
        size := (_rows(store, _select_size, of_job=job.id)[0][0] or 0) + len(body)
    ) > MAX_RESULT_BYTES:
        message = (
            f"the job's step results would total {size} bytes, the limit is {MAX_RESULT_BYTES}"
        )
        if step.state != State.RUNNING:
            raise SpecError("value", message, hint="Send a reference to the data instead.")
        failure = {"message": f"{message}. Return a reference to the data", "has_run": True}
        return fail(store, job, now, name=name, run=step.run, failure=failure), True
    if step.state == State.WAITING:
        store.wake_paused(job.id, now)
    done = step._replace(answer=body, answer_type=content_type, error="", ended_at=now)
    return _put(store, stored, done._replace(state=State.DONE)), True


def fail(
    store: Store, job: Job, now: float, *, name: str, run: str, failure: Mapping[str, Any]
) -> Step:
    """Record a running step's error. The step is retried after a backoff, or marked dead.

    With `has_run` in the failure, only the result was lost, and the step stays `running`.
    """
    if (stored := _find(store, job.id, name)) is None:
        raise SpecError("name", f"the step {name!r} hasn't begun")
    if stored.state != State.RUNNING or stored.run != run:  # a duplicate request
        return stored
    if failure.get("has_run"):
        return _put(store, stored, stored._replace(error=json.dumps(failure)))
    step = stored._replace(failures=stored.failures + 1, error=json.dumps(failure))
    if failure.get("permanent") or step.failures > (job.retries or 0):
        return _put(store, stored, step._replace(state=State.DEAD, ended_at=now))
    until = now + backoff_delay(f"{job.id}:{name}", step.failures, INITIAL_BACKOFF_S)
    return _put(store, stored, step._replace(state=State.WAITING, until=until))


def after_call(
    store: Store, job: Job, outcome: Result | Error, now: float, policy: CallPolicy | None = None
) -> Transition:
    """Return a job's new state after a call. An ordinary result needs no query.

    `policy` is that of the job's function, if it is known.
    """
    if isinstance(outcome, Result) and outcome.content_type != PAUSE:
        return retries.after_call(job, outcome, now)
    is_cancelled = store.is_cancel_requested(job.id)  # locks the job's row
    job_steps = of_job(store, job.id)
    if not is_cancelled and (unstored := [step for step in job_steps if step.unstored_reason]):
        return _needs_result(job, unstored[0])
    progress = _progress(job, job_steps, outcome, now)
    if progress.open_step:  # the router has already used the function's retries for the whole call
        job = with_defaults(job, policy)._replace(retries=job.retries)
    return retries.after_call(job, outcome, now, cancel_requested=is_cancelled, progress=progress)


def _needs_result(job: Job, step: Step) -> Transition:
    message = (
        f"the step {step.name!r} has run, but {step.unstored_reason}.\nRecord its result with "
        f"`funker jobs signal {job.id} {step.name!r} VALUE`. Then run `funker jobs retry`, which "
        "would otherwise run the step again."
    )
    error = {"code": FunctionError.code, "message": message}
    return Transition(State.LOST, failures=job.failures + 1, error=error)


def _progress(job: Job, job_steps: list[Step], outcome: Result | Error, now: float) -> Progress:
    if isinstance(outcome, Error):
        return Progress(
            has_steps=bool(job_steps),
            has_advanced=any(
                step.attempt == job.attempt and step.state in FINAL_STEP_STATES
                for step in job_steps
            ),
            open_step=next((step.name for step in job_steps if step.state == State.RUNNING), ""),
        )
    if not (waiting := _suspending_steps(job, job_steps, outcome.body or b"")):
        return NO_STEPS
    # A signal may have arrived since the handler suspended the job.
    resume_times = [step.until or now if step.state == State.WAITING else now for step in waiting]
    awaited = [step.name for step in waiting if (step.kind, step.state) == ("wait", State.WAITING)]
    return Progress(paused_until=min(resume_times), awaits="".join(awaited[:1]))


def _suspending_steps(job: Job, job_steps: list[Step], body: bytes) -> list[Step]:
    """Return the steps that can justify a result with the suspension content type.

    These are the steps named in the body, or else all steps of this call, because a handler also
    suspends the job to continue in a new call with a fresh timeout. Returns [] if the job isn't
    suspended and the handler merely returned that content type.
    """

    def is_of_call(step: Step) -> bool:
        # Needed until 0.3: earlier releases didn't record the attempt of a waiting step.
        has_ended_since = step.ended_at is not None and step.ended_at >= (job.started_at or 0.0)
        return step.attempt == job.attempt or has_ended_since

    names = body.decode(errors="replace").split("\n")
    begun = [step for step in job_steps if step.kind]
    waiting = [step for step in begun if step.state == State.WAITING or is_of_call(step)]
    return [step for step in waiting if step.name in names] or [*filter(is_of_call, begun)]


def _find(store: Store, id: str, name: str) -> Step | None:
    return next((Step(*row) for row in _rows(store, _select_one, of_job=id, of_name=name)), None)


def _put(store: Store, stored: Step | None, step: Step) -> Step:
    with store.transaction() as connection:
        if stored is None:
            connection.execute(_insert, step._asdict())
        elif step != stored:
            connection.execute(
                _update, {**step._asdict(), "of_job": step.job, "of_name": step.name}
            )
    return step


def _rows(store: Store, query: sa.Select[Any], **values: object) -> list[Any]:
    with store.transaction() as connection:
        return [*connection.execute(query, values)]
