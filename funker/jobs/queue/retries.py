"""Decides what happens to a job after its call: done, retried, dead or lost. Pure."""

from __future__ import annotations

import json
import math
from hashlib import blake2b
from typing import NamedTuple

from funker.jobs.queue.store import Job, State, Transition
from funker.protocol.call_record import CLIENT_ERROR, SERVER_ERROR
from funker.protocol.errors import (
    CALLER_STATUSES,
    BadRequest,
    FunctionError,
    InitFailed,
    is_final_status,
)
from funker.protocol.messages import BYTES, Error, Result
from funker.protocol.retry_policy import REPLICA_LOST_MAX_ATTEMPTS, CallPolicy, backoff_delay

#: Approximate delay before the first retry. It doubles with each retry (exponential backoff).
INITIAL_BACKOFF_S = 1.0
#: Transient errors. They don't use up a retry if the handler is known not to have started.
TRANSIENT_ERRORS = frozenset({"router_unavailable", "queue_full", "deadline_exceeded"})
#: Errors after which a workflow resumes automatically, even without `retries`.
CRASH_ERRORS = frozenset({"replica_lost", "function_crashed"})
#: How long a due job waits for a handler that can't be loaded.
MAX_LOAD_WAIT_S = 3600.0
LOAD_WAIT_HINT = "The job has waited an hour for its handler to load."
_WORKFLOW_ADVICE = (
    "No step had begun. If the function has all its effects in steps, deploy it with `--workflow`, "
    "and such a job resumes by itself."
)


class Progress(NamedTuple):
    """The state of a job's durable steps after a call."""

    #: If the handler suspended the job: when to resume it, and the signal that it waits for.
    paused_until: float | None = None
    awaits: str = ""
    open_children: int = 0
    #: The error of a step for whose retry the suspended job waits, or empty.
    step_error: str = ""
    #: Whether the job has steps, or its function is declared a workflow.
    is_workflow: bool = False
    #: Whether a step finished during this call.
    has_advanced: bool = False
    #: The name of a step that started but has no result, or empty.
    open_step: str = ""


NO_STEPS = Progress()


def call_id(job: Job) -> str:
    """Return the ID of the job's current call. It is deterministic, so a resend reuses it."""
    return blake2b(f"{job.id}:{job.attempt}".encode(), digest_size=16).hexdigest()


def last_calls(job: Job, limit: int = 20) -> list[dict[str, object]]:
    """Return the latest attempts that have started, each with its call ID."""
    last = job.attempt
    if job.state == State.WAITING or job.started_at is None:
        last -= 1
    attempts = range(max(1, last - limit + 1), last + 1)
    return [
        {"attempt": attempt, "id": call_id(job._replace(attempt=attempt))} for attempt in attempts
    ]


def may_run_twice(job: Job) -> bool:
    """Whether the job's options allow running it twice. The function's policy may allow it too."""
    return job.idempotent or bool(job.retries)


def error_of(outcome: Result | Error) -> Error | None:
    """Return why a call has failed, or None if it has succeeded."""
    if isinstance(outcome, Error):
        return outcome
    if not outcome.http or (status := outcome.http["status"]) < 400:
        return None
    code = BadRequest.code if status in CALLER_STATUSES else FunctionError.code
    message = f"responded with status {status}"
    return Error(
        id=outcome.id, code=code, message=message, replica=outcome.replica, http=outcome.http
    )


def response_code(response: Result) -> str:
    """Return the error code of a job that has failed with this response."""
    return CLIENT_ERROR if response.http and response.http["status"] < 500 else SERVER_ERROR


def is_response(outcome: Result | Error) -> bool:
    """Whether the handler has chosen a status, so that the router hasn't retried the call."""
    return isinstance(outcome, Result) or bool(outcome.status)


def with_function_retries(
    job: Job, policy: CallPolicy | None, outcome: Result | Error
) -> tuple[Job, float]:
    """Return the job with the retries that the router leaves to it, and their initial backoff.

    The router retries no response, and no job of a function with a rate.
    """
    if policy is None or not (policy.job_rate or is_response(outcome)):
        return job, INITIAL_BACKOFF_S
    if not (policy.idempotent or may_run_twice(job)):
        return job, INITIAL_BACKOFF_S
    attempts = (1 + (job.retries or 0)) * (1 + policy.retries)
    backoff_s = policy.backoff if policy.retries else INITIAL_BACKOFF_S
    return job._replace(idempotent=True, retries=attempts - 1), backoff_s


def failed_runs(job: Job, policy: CallPolicy | None) -> int:
    """Return the job's `failures`, with the retries that the router has made within each."""
    if not (job.failures and policy) or policy.job_rate or job.answer_http:
        return job.failures
    has_router_retries = policy.idempotent or may_run_twice(job)
    return job.failures * (1 + policy.retries) if has_router_retries else job.failures


def after_call(
    job: Job,
    outcome: Result | Error,
    now: float,
    *,
    cancel_requested: bool = False,
    progress: Progress = NO_STEPS,
    backoff_s: float = INITIAL_BACKOFF_S,
) -> Transition:
    """Return the job's new state after a call. A cancelled job isn't retried.

    These retries are the job's own. They come on top of those that the router has already made
    under the function's policy.
    """
    if progress.paused_until is not None:
        return Transition(State.CANCELLED) if cancel_requested else _suspended(job, progress, now)
    if error := error_of(outcome):
        ended = _after_error(
            job, error, now, progress, backoff_s, cancel_requested=cancel_requested
        )
    else:
        ended = Transition(State.DONE, failures=job.failures)
    if ended.state == State.CANCELLED:
        return ended
    if isinstance(outcome, Error):
        return ended._replace(answer_http=json.dumps(outcome.http)) if outcome.status else ended
    return ended._replace(
        error=ended.error and {**ended.error, "code": response_code(outcome)},
        answer=outcome.body or b"",
        # Functions can set any content type, but databases don't accept all characters.
        answer_type=outcome.content_type if outcome.content_type.isprintable() else BYTES,
        answer_http=json.dumps(outcome.http) if outcome.http else "",
    )


def _after_error(
    job: Job,
    outcome: Error,
    now: float,
    progress: Progress,
    backoff_s: float,
    *,
    cancel_requested: bool,
) -> Transition:
    error = {name: value for name, value in outcome.__dict__.items() if value}
    # These describe one call, and aren't part of a job's `failure`. See `serialize.result`.
    for field in ("permanent", "invalid_arguments", "http"):
        error.pop(field, None)
    failures = job.failures
    if outcome.code == "cancelled":
        return Transition(State.CANCELLED, failures=failures, error=error)
    if outcome.code == InitFailed.code:
        if cancel_requested:
            return Transition(State.CANCELLED, failures=failures)
        # A replica whose hooks fail counts as loaded, so `scheduling.expiry` can't limit this wait.
        since = json.loads(job.error or "{}").get("since", now)
        if now - since >= MAX_LOAD_WAIT_S:
            return Transition(State.DEAD, failures=failures, error=error | {"hint": LOAD_WAIT_HINT})
        error["since"] = since
        due_at = now + backoff_delay(job.id, job.attempt, INITIAL_BACKOFF_S)
        return Transition(State.WAITING, due_at, failures, error=error, is_paused=job.is_paused)
    if progress.open_step and not job.idempotent:
        error["message"] = (
            f"the step {progress.open_step!r} may have run: {outcome.message}\nCheck whether it "
            "did. If so, record its result with `funker jobs record`. Then run `funker jobs retry`."
        )
        return Transition(State.LOST, failures=failures + 1, error=error)
    if is_final_status(outcome.status):
        return Transition(State.DEAD, failures=failures + 1, error=error)
    if outcome.status:  # 408 or 429, which are retried like a failure of the function
        outcome = outcome.replace(code=FunctionError.code)
    if progress.has_advanced:  # count only consecutive failures without progress
        failures = 0
    if outcome.retry_safe and outcome.code in TRANSIENT_ERRORS:
        retry_delay_s: float | None = backoff_delay(job.id, job.attempt, INITIAL_BACKOFF_S)
    else:
        failures += 1
        retry_delay_s = CallPolicy(retries=job.retries or 0, backoff=backoff_s).retry_delay(
            outcome, id=job.id, attempt=failures, idempotent=may_run_twice(job)
        )
        is_interrupted = (progress.is_workflow and outcome.code in CRASH_ERRORS) or (
            progress.open_step and outcome.code == "function_timeout"
        )
        if retry_delay_s is None and is_interrupted and failures < REPLICA_LOST_MAX_ATTEMPTS:
            retry_delay_s = backoff_delay(job.id, failures, INITIAL_BACKOFF_S)
    is_lost = outcome.code == "replica_lost" and not outcome.retry_safe
    if retry_delay_s is not None and cancel_requested:
        # The handler may still run in a lost replica, and the error records that.
        unconfirmed = {"code": "cancelled", "message": outcome.message} if is_lost else None
        return Transition(State.CANCELLED, failures=failures, error=unconfirmed)
    if retry_delay_s is not None and (
        job.expires_at is None or now + retry_delay_s < job.expires_at
    ):
        return Transition(State.WAITING, due_at=now + retry_delay_s, failures=failures, error=error)
    if is_lost and not progress.is_workflow:
        error["message"] = f"{outcome.message}\n{_WORKFLOW_ADVICE}"
    return Transition(State.LOST if is_lost else State.DEAD, failures=failures, error=error)


def _suspended(job: Job, progress: Progress, now: float) -> Transition:
    assert progress.paused_until is not None
    if job.expires_at is not None and now >= job.expires_at:
        return Transition(
            State.DEAD, error={"code": "deadline_exceeded", "message": "the job's deadline passed"}
        )
    due_at = min(progress.paused_until, job.expires_at or math.inf)
    message = progress.step_error
    return Transition(
        State.WAITING,
        due_at=due_at,
        error={"code": "function_error", "message": message} if message else None,
        is_paused=True,
        awaits=progress.awaits,
        open_children=progress.open_children,
    )
