"""Durable workflow steps. A step is a named result stored with its job. The first result wins.

    step     completed by the handler, once it has run the step's function
    sleep    completed when its time has passed
    wait     completed by a signal from any authorized caller
    child    completed with the outcome of a child job

`journal` adds the replay order that the SDKs use. The step protocol uses `begin`, and has no order.

Invariants:
- A step's function runs only after `begin` has recorded that it is running. Only the job's current
  call can begin a step.
- A step that started but has no result is run again by another execution of the handler only if the
  step, the job or its function is idempotent.
- A step whose function has returned is never marked as failed. If its result can't be stored, it
  stays `running`, and only a person's retry runs it again.
- A child that has succeeded never fails its step. If its result doesn't fit, it is omitted.
- A handler can return any content type, so a result suspends the job only if the stored steps
  confirm it.

All times are by the job service's clock. Callers lock the job's row (`Store.locked`) and stay
within one transaction.
"""

from __future__ import annotations

import contextlib
import json
import math
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from funker.client import failed_responses
from funker.jobs.queue import retries, serialize, step_rows
from funker.jobs.queue.children import child_waits, result_sizes
from funker.jobs.queue.retries import INITIAL_BACKOFF_S, NO_STEPS, Progress
from funker.jobs.queue.step_rows import FINAL_STEP_STATES, Step, of_job
from funker.jobs.queue.store import FINAL, RESULT_TOO_LARGE, Job, State, Store, Transition
from funker.protocol.errors import FunctionError, FunkerError, PayloadTooLarge, is_interrupted
from funker.protocol.messages import JSON, PAUSE, RESUME_NOW, Error, Result
from funker.protocol.retry_policy import BACKOFF_MAX_S, CallPolicy, backoff_delay
from funker.spec.parse.values import MAX_WAIT_S, SpecError, parse_duration
from funker.spec.policies.schedule import Schedule

#: Limit on the total size of a job's step results and signals.
MAX_RESULT_BYTES = 8 * 1024 * 1024
#: Maximum number of a job's steps, sleeps, waits and children.
MAX_STEPS = 200_000
#: Matches the refusals of a result for its size, by `complete`, a client, a gateway or a router.
#: Runtimes report only their text.
_SIZE_REFUSAL = re.compile(r"\d bytes\b")


class StepRefused(FunkerError):
    """Raised when a step must not run. The job then needs manual intervention."""

    exit_code = 2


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
) -> Step:
    """Begin or replay a step, and return it.

    The step is `running` if this `run` (execution) of the handler must run it now. Otherwise it is
    `waiting` or finished. Raises `StepRefused` or `SpecError`.
    """
    stored = step_rows.find(store, job.id, name)
    step = stored if stored and stored.applies_to(kind) else Step(job.id, name, begun_at=now)
    if not step.kind:
        step = scheduled(step._replace(kind=kind), until, now)
    return step_rows.put(store, stored, advanced(store, job, step, run, now))


def scheduled(step: Step, until: float | str, now: float) -> Step:
    """Return a new step with the time at which it is due. Raises `StepRefused` or `SpecError`."""
    if step.position > MAX_STEPS:
        raise StepRefused(
            f"the step {step.name!r} can't begin: a job may have {MAX_STEPS:,} steps, sleeps, "
            "waits and children. Divide the work among child jobs, or continue in a new job"
        )
    if step.state != State.WAITING:
        return step
    return step._replace(until=_resolve_time(until, now) if step.kind in ("sleep", "wait") else now)


def advanced(store: Store, job: Job, step: Step, run: str, now: float) -> Step:
    """Return the step as it is once this `run` has reached it. Raises `StepRefused`."""
    check_repeatable(job, step, run)
    is_due = step.state == State.WAITING and step.until is not None and step.until <= now
    if step.state == State.RUNNING or (is_due and step.kind == "step"):
        return step._replace(state=State.RUNNING, attempt=job.attempt, run=run, until=None)
    if is_due:
        step = finish_due(store, step)
    # Recording the attempt allows this call to suspend the job.
    return step._replace(attempt=job.attempt) if step.state == State.WAITING else step


def check_repeatable(job: Job, step: Step, run: str) -> None:
    """Raise `StepRefused` if the step has or may have run, and must not run again."""
    if step.unstored_reason:
        raise StepRefused(f"the step {step.name!r} has run, but {step.unstored_reason}")
    if step.state == State.RUNNING and step.run != run and not step.is_idempotent(job):
        raise StepRefused("the replica that ran the step has exited")


def finish_due(store: Store, step: Step) -> Step:
    """Return a due sleep as done, a due wait as timed out, or a child step with its outcome."""
    if step.kind == "child":
        return _with_child_outcome(store, step)
    if step.kind == "sleep":
        return step._replace(
            state=State.DONE, answer=b"null", answer_type=JSON, ended_at=step.until
        )
    return _failed(step, {"message": f"timed out waiting for the signal {step.name!r}"})


def _with_child_outcome(store: Store, step: Step) -> Step:
    # The lock keeps the child from finishing unnoticed before this step is committed.
    if (child := store.locked(step.child)) and child.state not in FINAL:
        return step._replace(until=None)
    if success := result_sizes.child_success(store, step.job, step.name, step.child):
        return step._replace(**success)
    if child is None:
        return _failed(step, {"message": f"the job {step.child} has been removed"})
    error = serialize.failure(child, child)
    failure: dict[str, Any] = {
        "message": f"the job {child.id} is {child.state}: {error.message}",
        "exception_type": error.exception_type,
    }
    if serialize.has_response(child):
        http = json.loads(child.answer_http)
        failure["status"] = str(http["status"])
        body = (store.get(child.id) or child).answer or b""  # `locked` has left it out
        failure["response"] = failed_responses.to_text(http, child.answer_type, body)
    elif error.status:
        failure["status"] = str(error.status)
        if response := error.exception().response:
            failure["response"] = failed_responses.response_to_text(response)
    has_run = error.exception_type == RESULT_TOO_LARGE
    was_interrupted = child.started_at is not None and is_interrupted(error.exception())
    if child.state == State.LOST or has_run or was_interrupted:
        failure["is_lost"] = True
    return _failed(step._replace(until=child.ended_at), failure)


def _failed(step: Step, failure: Mapping[str, Any]) -> Step:
    return step._replace(state=State.DEAD, error=json.dumps(failure), ended_at=step.until)


def _resolve_time(until: float | str, now: float) -> float:
    """Resolve a duration, timestamp or cron expression to a Unix time. Raises `SpecError`."""
    if isinstance(until, int | float) and -math.inf < until < 0:
        return now  # like a time that has passed
    with contextlib.suppress(SpecError):
        return now + parse_duration(until, max_s=MAX_WAIT_S)
    with contextlib.suppress(ValueError, OverflowError):
        return datetime.fromisoformat(str(until)).timestamp()
    with contextlib.suppress(SpecError):
        return Schedule(str(until)).after(now) or now
    hint = 'Write a duration of up to 50 years like "2d", a time, or a schedule like "0 9 * * 1-5".'
    raise SpecError("until", f"{until!r} is not a duration, time or schedule", hint=hint)


def reserve_for_wait(store: Store, job: Job, now: float, name: str) -> None:
    """Ensure that a value for this name can only complete a wait. Raises `SpecError`."""
    if (stored := step_rows.find(store, job.id, name)) is None:
        options = json.dumps({"only_for": "wait"})
        step_rows.put(store, None, Step(job.id, name, begun_at=now, options=options))
    elif stored.kind not in ("", "wait"):
        hint = f"`funker jobs record {job.id} {name!r} VALUE` records its result."
        problem = f"{name!r} is a {stored.kind}, and a signal completes only a wait"
        raise SpecError("name", problem, hint=hint)


def complete(
    store: Store, job: Job, now: float, *, name: str, content_type: str, body: bytes
) -> tuple[Step, bool]:
    """Store a step's result, unless the step has already finished.

    Returns the step, and whether this call finished it. Raises `SpecError`.
    """
    stored = step_rows.find(store, job.id, name)
    step = stored or Step(job.id, name, begun_at=now)
    is_overdue = step.state == State.WAITING and step.kind == "wait" and (step.until or 0.0) < now
    if is_overdue and job.state not in FINAL:  # the job just hasn't resumed yet
        step = step_rows.put(store, stored, finish_due(store, step))
    if step.state in FINAL_STEP_STATES and not _lacks_result(store, job, step):
        return step, False
    if (total := result_sizes.total(store, job.id) + len(body)) > MAX_RESULT_BYTES:
        message = (
            f"the job's step results would total {total} bytes, the limit is {MAX_RESULT_BYTES}"
        )
        if step.state != State.RUNNING:
            raise SpecError("value", message, hint="Send a reference to the data instead.")
        failure = {"message": f"{message}. Return a reference to the data", "has_run": True}
        return fail(store, job, now, name=name, run=step.run, failure=failure), True
    if step.state == State.WAITING:
        store.wake_paused(job.id, now)
    done = step._replace(answer=body, answer_type=content_type, error="", ended_at=now)
    return step_rows.put(store, stored, done._replace(state=State.DONE, step_bytes=total)), True


def _lacks_result(store: Store, job: Job, step: Step) -> bool:
    """Whether a step that has ended still accepts a result."""
    if step.has_timed_out and job.state in FINAL:
        # A later step may be the compensation for this failure.
        others = of_job(store, job.id, with_results=False)
        return not any(0 < step.sequence <= (other.begun_after or 0) for other in others)
    # A cancelled step's function may return all the same.
    return step.is_result_omitted or (step.kind, step.state) == ("step", State.CANCELLED)


def unsafe_after_timeout(
    store: Store, ids: Sequence[str], policies: Mapping[str, CallPolicy]
) -> set[str]:
    """Return the jobs whose retry could repeat a step that has timed out and isn't idempotent."""
    return {
        job.id
        for step in step_rows.timed_out(store, ids)
        if (job := store.get(step.job))
        and not step.is_idempotent(with_defaults(job, policies.get(job.function)))
    }


def fail(
    store: Store, job: Job, now: float, *, name: str, run: str, failure: Mapping[str, Any]
) -> Step:
    """Record a running step's error. The step is retried after a backoff, or marked dead.

    With `has_run` in the failure, only the result was lost, and the step stays `running`. With
    `timed_out`, the step or its call was interrupted and may have had its effect, so the step is
    retried only if it is idempotent.
    """
    if (stored := step_rows.find(store, job.id, name)) is None:
        raise SpecError("name", f"the step {name!r} hasn't begun")
    if stored.state != State.RUNNING or stored.run != run:  # a duplicate request
        return stored
    if failure.get("has_run"):
        return step_rows.put(store, stored, stored._replace(error=json.dumps(failure)))
    if json.loads(stored.error or "{}").get("timed_out"):  # that attempt's effect is still unknown
        failure = {**failure, "timed_out": True}
    step = stored._replace(failures=stored.failures + 1, error=json.dumps(failure))
    is_final = failure.get("permanent") or (
        failure.get("timed_out") and not step.is_idempotent(job)
    )
    if is_final or step.failures > step.option("retries", job.retries or 0):
        return step_rows.put(store, stored, step._replace(state=State.DEAD, ended_at=now))
    backoff_s = step.option("backoff", INITIAL_BACKOFF_S)
    delay_s = backoff_delay(f"{job.id}:{name}", step.failures, backoff_s)
    until = now + delay_s * max(backoff_s / BACKOFF_MAX_S, 1.0)  # a longer backoff is its own cap
    return step_rows.put(store, stored, step._replace(state=State.WAITING, until=until))


def after_call(
    store: Store, job: Job, outcome: Result | Error, now: float, policy: CallPolicy | None = None
) -> Transition:
    """Return a job's new state after a call. An ordinary result needs no query.

    `policy` is that of the job's function, if it is known.
    """
    has_failed = retries.error_of(outcome) is not None
    if isinstance(outcome, Result) and not has_failed and outcome.content_type != PAUSE:
        return retries.after_call(job, outcome, now)
    is_cancelled = store.is_cancel_requested(job.id)  # locks the job's row
    job_steps = of_job(store, job.id, with_results=False)
    defaults = with_defaults(job, policy)
    if not is_cancelled and (unstored := [step for step in job_steps if step.unstored_reason]):
        return _needs_result(job, unstored[0])
    backoff_s = INITIAL_BACKOFF_S
    if isinstance(outcome, Result) and not has_failed:
        job_steps = _assign_groups(store, job_steps, outcome.body or b"")
        progress = _suspension(job, job_steps, outcome.body or b"", now)
    else:
        job, backoff_s = retries.with_function_retries(job, policy, outcome)
        running = [step for step in job_steps if step.state == State.RUNNING]
        unsafe = [step for step in running if not step.is_idempotent(defaults)]
        if running:
            job = job._replace(idempotent=not unsafe)
        progress = Progress(
            is_workflow=bool(job_steps or (policy and policy.workflow)),
            has_advanced=any(
                step.attempt == job.attempt and step.state in FINAL_STEP_STATES
                for step in job_steps
                if not step.may_rerun  # such as an effect that fails in each attempt
            ),
            open_step=next((step.name for step in unsafe or running), ""),
        )
    ended = retries.after_call(
        job, outcome, now, cancel_requested=is_cancelled, progress=progress, backoff_s=backoff_s
    )
    if isinstance(outcome, Error) and _is_oversized_result(outcome):
        return _with_oversized_result(ended, outcome)
    if ended.state == State.DEAD and (name := _interrupted_step(defaults, job_steps)):
        return _with_interrupted_step(ended, job, name)
    return ended


def after_web_app(store: Store, job: Job, ended: Transition) -> Transition:
    """Fail a workflow that has resumed in a web app, whose response isn't the workflow's result."""
    has_steps = any(step.kind for step in of_job(store, job.id, with_results=False))
    if ended.state != State.DONE or not has_steps:
        return ended
    message = (
        f"the job has steps, but {job.function} is a web app now, which can't continue them. "
        f"Deploy the workflow again, and run `funker jobs retry {job.id}`"
    )
    error = {"code": FunctionError.code, "message": message}
    return Transition(State.DEAD, failures=job.failures + 1, error=error)


def _is_oversized_result(error: Error) -> bool:
    # The code alone would also match an input that is too large.
    return error.code == PayloadTooLarge.code and error.message.startswith("the result has ")


def _with_oversized_result(ended: Transition, outcome: Error) -> Transition:
    """Say that the job has run, and mark it so that no bulk retry repeats it."""
    explanation = {
        "exception_type": RESULT_TOO_LARGE,
        "message": f"the job has run, but {outcome.message}",
        "hint": "Return a reference to the data.",
    }
    return ended._replace(error={**(ended.error or {}), **explanation})


def _interrupted_step(job: Job, job_steps: list[Step]) -> str:
    """Return a step that was cancelled while it ran, and that a retry of the job would repeat."""
    last_begun_after = max((step.begun_after or 0 for step in job_steps), default=0)
    for step in job_steps:
        was_running = (step.kind, step.state, step.until) == ("step", State.CANCELLED, None)
        if was_running and step.sequence > last_begun_after and not step.is_idempotent(job):
            return step.name
    return ""


def _with_interrupted_step(ended: Transition, job: Job, name: str) -> Transition:
    error = dict(ended.error or {})
    error["message"] = (
        f"the step {name!r} may have run: it was cancelled when the job failed with "
        f"{error.get('message')}\nCheck whether it did. If so, record its result with "
        f"`funker jobs record {job.id} {name!r} VALUE`. Then run `funker jobs retry`, which would "
        "otherwise run the step again."
    )
    return ended._replace(state=State.LOST, error=error)


def _needs_result(job: Job, step: Step) -> Transition:
    message = (
        f"the step {step.name!r} has run, but {step.unstored_reason}.\nRecord its result with "
        f"`funker jobs record {job.id} {step.name!r} VALUE`. Then run `funker jobs retry`, which "
        "would otherwise run the step again."
    )
    if where := step.option("effect", ""):
        message = f"{where}: {message}"
    error = {"code": FunctionError.code, "message": message}
    if not _SIZE_REFUSAL.search(step.unstored_reason):
        return Transition(State.LOST, failures=job.failures + 1, error=error)
    error["exception_type"] = RESULT_TOO_LARGE
    return Transition(State.DEAD, failures=job.failures + 1, error=error)


def _assign_groups(store: Store, job_steps: list[Step], body: bytes) -> list[Step]:
    """Record how a suspended handler waits for each child whose outcome it hasn't seen."""
    groups = child_waits.read_groups(body)
    return [
        step_rows.put(store, step, step._replace(wait_group=groups.get(step.name, "")))
        if step.kind == "child" and not step.sequence
        else step
        for step in job_steps
    ]


def _suspension(job: Job, job_steps: list[Step], body: bytes, now: float) -> Progress:
    """Return when to resume a job whose result has the suspension content type."""
    if not (awaited := _suspending_steps(job, job_steps, body)):
        return NO_STEPS
    waiting = [step for step in awaited if step.state == State.WAITING]
    open_children = [step for step in waiting if step.kind == "child" and step.until is None]
    open_groups = {step.wait_group for step in open_children}

    def due_at(step: Step) -> float | None:
        if step.kind != "child":
            # A signal may have arrived since the handler suspended the job.
            return step.until if step.state == State.WAITING else now
        if step.state == State.WAITING and step.until is None:
            return None
        return child_waits.resume_at(
            step.wait_group,
            now,
            has_succeeded=step.state == State.DONE,
            is_group_open=step.wait_group in open_groups,
            open_children=len(open_children),
            started_at=job.started_at,
        )

    times = [at for at in map(due_at, awaited) if at is not None]
    if not waiting or body == RESUME_NOW.encode():
        resume_at = now
    else:
        resume_at = min(times, default=now + MAX_WAIT_S)
    return Progress(
        paused_until=resume_at,
        awaits=next((step.name for step in waiting if step.kind == "wait"), ""),
        open_children=len(open_children),
        step_error=next((_describe_failure(step) for step in waiting if step.error), ""),
    )


def _describe_failure(step: Step) -> str:
    return f"the step {step.name!r} failed: {json.loads(step.error).get('message', '')}"


def _suspending_steps(job: Job, job_steps: list[Step], body: bytes) -> list[Step]:
    """Return the steps that can justify a result with the suspension content type.

    These are the steps named in the body, or else all steps of this call, because a handler also
    suspends the job to continue in a new call with a fresh timeout. Returns [] if the job isn't
    suspended and the handler merely returned that content type.
    """

    def is_of_call(step: Step) -> bool:
        # A replay of the journal doesn't begin a wait again, so the wait keeps its old attempt.
        has_ended_since = step.ended_at is not None and step.ended_at >= (job.started_at or 0.0)
        return step.attempt == job.attempt or has_ended_since

    def is_open(step: Step) -> bool:
        # A child's end may be dated before this call began, and yet be stored after its load.
        is_unseen = step.kind == "child" and not step.sequence
        return step.state == State.WAITING or (is_unseen and step.state in FINAL_STEP_STATES)

    names = set(body.decode(errors="replace").split("\n"))
    begun = [step for step in job_steps if step.kind]
    named = [step for step in begun if step.name in names and (is_open(step) or is_of_call(step))]
    return named or [*filter(is_of_call, begun)]
