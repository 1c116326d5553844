"""The API for durable workflows: steps, sleeps, and waits for signals.

When a job resumes, its handler is replayed from the start, and finished steps return their stored
results. Suspending a job exits the process without running `finally` blocks. Only in a long-lived
process (`isolation: none`) is the handler unwound instead, with `Paused`.
`funker_runtime.workflow` implements the replay.
"""

from __future__ import annotations

import contextlib
import json
import os
import threading
import time
from base64 import b64decode
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from types import CoroutineType
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar, cast
from weakref import WeakKeyDictionary

from funker.client import call_context, failed_responses, jobs_api
from funker.client.call_context import current_step
from funker.client.jobs import decode_content
from funker.protocol.errors import (
    CallerError,
    CallError,
    FunctionError,
    FunkerError,
    is_final_status,
    is_interrupted,
)
from funker_runtime.codec import error_report
from funker_runtime.codec.caller_errors import as_caller_error
from funker_runtime.codec.errors import permanent
from funker_runtime.sdk import step_values
from funker_runtime.sdk.throttle import Throttle
from funker_runtime.workflow import flows, step_timeouts
from funker_runtime.workflow import run as workflow_run
from funker_runtime.workflow.flows import Call, Flow, Wait, current_run, drive, drive_async
from funker_runtime.workflow.replay import Operation
from funker_runtime.workflow.run import Run

if TYPE_CHECKING:
    from datetime import datetime, timedelta

P = ParamSpec("P")
T = TypeVar("T")

#: Minimum interval between progress updates.
PROGRESS_INTERVAL_S = 0.2

#: The run token and name of the previous step in this context, used to name unnamed sleeps.
_previous_step: ContextVar[tuple[str, str]] = ContextVar("funker_step_before", default=("", ""))
#: Has an item for each step that is running in this process.
_running_steps: list[str] = []
_progress_throttles: WeakKeyDictionary[Run, Throttle] = WeakKeyDictionary()


class StepFailed(FunctionError):
    """Raised for a step that has failed its last retry, and again whenever the job is replayed.

    `exception_type` names the exception that the step raised. It is "TimeoutError" if the step
    exceeded its timeout. A failed child job raises `StepFailed`, too. `status` and `response`
    are those of the call or the `CallerError` that was the cause, or else 500 and None.

    `may_have_run` is true if the step timed out, or if its call or child job timed out, crashed or
    was lost. The work may then have had its effect, so don't compensate as if it had failed.
    """

    may_have_run = False


class StepRefused(StepFailed, CallerError):
    """Raised for a step that has raised a `CallerError`. Handlers can catch it as either."""


class Step(NamedTuple):
    """A step's name with its own policy. Pass it to `funker.step` in place of the name.

        funker.step(funker.Step("charge", retries=5, no_retry=CardDeclined), charge, order)

    - `retries`: how often to retry the step after an exception. Defaults to the job's retries.
    - `backoff`: the delay before the first retry is at most this. That bound doubles with each
      retry, up to a minute, or up to `backoff` if that is longer.
    - `timeout`: how long each attempt may run. A coroutine is cancelled. An ordinary function runs
      in a thread, which is abandoned. If the rest of the call is shorter, the step begins in a
      new call. The function's timeout applies, too.
    - `idempotent`: the step may run again after a crash or a timeout. Defaults to the job's option.
    - `no_retry`: the exception classes that fail the step at once.
    """

    name: str
    retries: int | None = None
    backoff: float | str | timedelta | None = None
    timeout: float | str | timedelta | None = None
    idempotent: bool | None = None
    no_retry: type[Exception] | tuple[type[Exception], ...] = ()


def step(name: str | Step, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `function(*args, **kwargs)` once in a job, and return its result.

        payment = funker.step("charge", charge, order)

    When the job is replayed, `step` returns the stored result. A failed step is retried as its
    `Step` or the job says, and then `step` raises `StepFailed`. A result that can't be stored stops
    the job instead, because the step has had its effect. Outside of a job, or inside another step,
    the function simply runs.
    """
    return cast("T", drive(step_flow(name, Call(lambda: function(*args, **kwargs)))))


def sleep(until: float | str | datetime | timedelta, /, *, name: str = "") -> None:
    """Suspend the job, and resume it later.

    `until` is a duration like `60` or `"2d"`, a time, or a schedule as for `--schedule`.
    """
    drive(_wait_flow("sleep", name, until))


def wait_for(name: str, /, *, within: float | str | datetime | timedelta) -> Any:
    """Suspend the job until it gets this signal, and return the signal's value.

    `Job.signal` sends one. A signal sent before the wait counts, too. Raises `TimeoutError` if none
    arrives `within` the time. A job can wait only once for each name.
    """
    return drive(_wait_flow("wait", name, within))


async def step_async(
    name: str | Step, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
) -> T:
    """Await a coroutine once in a job. See `funker.step`. A cancellation is recorded."""
    from inspect import iscoroutinefunction  # asyncio has imported it already

    # A timeout can't interrupt an ordinary function that blocks the event loop.
    has_timeout = isinstance(name, Step) and name.timeout is not None
    is_blocking = has_timeout and not iscoroutinefunction(function)
    call = Call(lambda: function(*args, **kwargs), is_blocking=is_blocking)
    return cast("T", await drive_async(step_flow(name, call)))


async def sleep_async(until: float | str | datetime | timedelta, /, *, name: str = "") -> None:
    """See `funker.sleep`."""
    await drive_async(_wait_flow("sleep", name, until))


async def wait_for_async(name: str, /, *, within: float | str | datetime | timedelta) -> Any:
    """See `funker.wait_for`."""
    return await drive_async(_wait_flow("wait", name, within))


def job_id() -> str | None:
    """Return the ID of the job that the handler is running, or None in an ordinary call."""
    run = current_run()
    return run.job_id if run else None


class JobInfo(NamedTuple):
    id: str
    #: 1 in the first run, and one more after each failed run. A workflow's wait resets it.
    attempt: int
    #: The time, in UTC, for which a schedule has submitted the job. None for other jobs.
    scheduled_at: datetime | None


def job_info() -> JobInfo | None:
    """Return the running job's `id`, `attempt` and `scheduled_at`, or None in an ordinary call."""
    from datetime import UTC, datetime

    if (run := current_run()) is None:
        return None
    at = run.job.call.get("scheduled_at")
    scheduled_at = datetime.fromtimestamp(at, UTC) if at else None
    return JobInfo(run.job_id, run.job.call.get("job_attempt", 1), scheduled_at)


def idempotency_key() -> str:
    """Return an idempotency key for other services, the same for every run of this step.

    Raises `FunkerError` in a thread that may belong to a step, but hasn't got that step's context.
    """
    has_context = (
        current_step.get()
        or call_context.current_job.get()
        or call_context.current_call.get()
        or threading.current_thread() is threading.main_thread()
    )
    # A thread may outlive its step.
    if not has_context and (_running_steps or ((run := current_run()) and run.has_run_step)):
        message = (
            "this thread doesn't know its step. Call `idempotency_key()` in the step and pass the "
            "key on, or start the thread with `contextvars.copy_context().run`"
        )
        raise permanent(FunkerError(message))
    return f"{job_id() or call_context.parent() or os.urandom(16).hex()}:{current_step.get()}"


def progress(fraction: float, text: str = "") -> None:
    """Report a job's progress, from 0 to 1, for `funker jobs ls` and the dashboard.

    At most five updates per second are sent. The latest one is delayed instead of dropped, unless
    the call ends first. Updates have no effect outside of a job.
    """
    if (run := current_run()) is None:
        return

    def send() -> None:
        if not run.is_closed:
            request = jobs_api.progress(run.job_id, min(max(fraction, 0), 1), text[:200])
            with contextlib.suppress(CallError):
                workflow_run.send_request(request, deadline=1)

    throttle = _progress_throttles.setdefault(run, Throttle(PROGRESS_INTERVAL_S))
    throttle.run(send, immediately=fraction >= 1)


# The logic that the synchronous and asynchronous APIs share


def step_flow(name: str | Step, call: Call, starts: dict[str, str] | None = None) -> Flow:
    """`starts` is as in `Operation`."""
    policy = name if isinstance(name, Step) else Step(name)
    try:
        _is_final(Exception(), policy)
    except TypeError:
        problem = f"`no_retry` of the step {policy.name!r} needs exception classes"
        raise permanent(TypeError(problem)) from None
    run = current_run()
    if run:
        yield from flows.refuse_if_closed(run)
    if current_step.get():
        return (yield call)
    if run is None:
        outcome = yield from _outcome(policy, call)
        if "failure" in outcome:
            raise _step_failed(policy.name, outcome["failure"])
        return step_values.decode(outcome["content_type"], outcome["body"])
    _previous_step.set((run.token, policy.name))
    options = {
        option: _as_json(value)
        for option in ("retries", "backoff", "timeout", "idempotent")
        if (value := getattr(policy, option)) is not None
    }
    operation = Operation(policy.name, "step", starts=starts, options=options)
    run.reach(operation)
    outcome = None
    try:
        while True:
            yield Wait(run, [operation], outcome)
            if run.is_closed or not run.take_turn(operation):
                break
            assert operation.entry is not None
            timed_call = call._replace(run=run, timeout_s=operation.entry["timeout"])
            left_s = run.times_out_at - time.monotonic()
            if timed_call.timeout_s and timed_call.timeout_s > left_s + step_timeouts.MARGIN_S:
                run.warn_once(
                    "timeout",
                    f"the step {policy.name!r} has a timeout of {timed_call.timeout_s:g}s, but its "
                    f"call ends in {left_s:.0f}s. Raise the function's `--timeout`",
                )
            try:
                outcome = yield from _outcome(policy, timed_call)
            except BaseException:
                run.release(operation)
                raise
    except flows.TaskCancelled:
        run.cancel(operation)
        raise
    return (yield from result_flow(run, operation))


def _is_final(error: Exception, policy: Step) -> bool:
    classes = policy.no_retry
    return isinstance(error, tuple(classes) if isinstance(classes, list | set) else classes)


def _failure(error: Exception, policy: Step) -> dict[str, Any]:
    """Return the fields of a step's failure. The job service stores only text and booleans."""
    cause = as_caller_error(error) or error
    failure = error_report.describe(cause)
    if "http" in failure:
        failure["http"] = json.dumps(failure["http"])
    is_final = _is_final(error, policy)
    if isinstance(cause, FunctionError):  # the step's own refusal, or a function's that it called
        failure["status"] = str(cause.status)
        is_final = is_final or is_final_status(cause.status)
        if cause.response is not None and "http" not in failure:
            failure["response"] = failed_responses.response_to_text(cause.response)
    if is_interrupted(error):
        failure["timed_out"] = True
    return failure | ({"permanent": True} if is_final else {})


def _outcome(policy: Step, call: Call) -> Flow:
    """Run a step's function, and return the fields of its result or its failure."""
    token = current_step.set(policy.name)
    _running_steps.append(policy.name)
    own_steps = call.run.own_steps if call.run and call_context.current_job.get() else set()
    own_steps.add(policy.name)
    try:
        returned = yield call
    except flows.StepTimedOut:
        message = f"it exceeded its timeout of {call.timeout_s:g}s, and may have had an effect"
        return {
            "failure": {"message": message, "exception_type": "TimeoutError", "timed_out": True}
        }
    except Exception as error:  # noqa: BLE001 - a step can raise anything
        return {"failure": _failure(error, policy)}
    finally:
        _running_steps.remove(policy.name)
        own_steps.discard(policy.name)
        current_step.reset(token)
    if isinstance(returned, CoroutineType):  # its code hasn't run
        returned.close()
        misuse = TypeError("the step is a coroutine. Use `await funker.aio.step(…)`")
        return {"failure": error_report.describe(permanent(misuse))}
    try:
        content_type, body = step_values.encode(returned)
    except step_values.ValueCodecError as error:
        message = f"its result can't be stored: {error.message}. {error.hint}".strip(". ")
        failure = {"message": message, "exception_type": "TypeError", "permanent": True}
        return {"failure": failure | {"has_run": True}}
    return {"content_type": content_type, "body": body}


def workflow_flow(action: str) -> Flow:
    """Return the current run, for an action that only a job's handler can take."""
    if current_step.get() or not (run := current_run()):
        hint = "Submit a job with `funker.submit`. In a test, use `funker.testing.job`."
        raise FunkerError(f"only a job can {action}, and not within a step. {hint}")
    yield from flows.refuse_if_closed(run)
    return run


def _wait_flow(kind: str, name: str, until: Any) -> Flow:
    run: Run = yield from workflow_flow(kind)
    if name or kind == "wait":
        _previous_step.set((run.token, name))
        operation = Operation(name, kind, until=_as_json(until))
    else:  # unlike a counter, this name doesn't depend on the order in which branches run
        token, previous_step = _previous_step.get()
        name = f"sleep after {previous_step}"[:240] if token == run.token else "sleep"
        operation = Operation(name, kind, is_unnamed=True, until=_as_json(until))
    run.reach(operation)
    try:
        yield Wait(run, [operation])
    except flows.TaskCancelled:
        run.cancel(operation)
        raise
    return (yield from result_flow(run, operation))


def result_flow(run: Run, operation: Operation) -> Flow:
    """Return the result of an operation that the branch has waited for, or raise its error."""
    if run.is_closed:
        flows.unwind(run)
    assert operation.entry is not None
    entry = operation.entry
    if entry["state"] != "done":
        if operation.kind == "wait":
            raise TimeoutError(entry["failure"]["message"])
        raise _step_failed(operation.name, entry["failure"])
    if not (message := entry.get("omitted")):
        try:
            if operation.kind == "step" and "body" in entry:
                return step_values.decode(entry["content_type"], b64decode(entry["body"]))
            return decode_content(entry)
        except FunkerError as error:
            message = f"the result of the step {operation.name!r} can't be read: {error.message}"
            message = f"{message}. {error.hint}".strip()
    yield from stop_flow(run, FunkerError(message))  # the step hasn't failed


def stop_flow(run: Run, error: FunkerError) -> Flow:
    """End the call with an error that the handler can't catch."""
    run.stop(error)
    yield Wait(run, [])
    flows.unwind(run)


def _step_failed(name: str, failure: dict[str, Any]) -> StepFailed:
    message = failure.get("message", "")
    details = {field: failure.get(field, "") for field in ("exception_type", "traceback", "hint")}
    error: StepFailed
    if "http" in failure:
        error = StepRefused(message, **json.loads(failure["http"]), **details, permanent=True)
    else:
        error = StepFailed(f"the step {name!r} has failed: {message}", **details, permanent=True)
        error.status = int(failure.get("status", error.status))
    if "response" in failure:
        error.response = failed_responses.from_text(failure["response"])
    error.may_have_run = bool(failure.get("timed_out") or failure.get("is_lost"))
    return error


def _as_json(value: Any) -> Any:
    """Convert a `datetime` to text, and a `timedelta` to seconds."""
    if hasattr(value, "astimezone"):
        return value.astimezone().isoformat()
    return value.total_seconds() if hasattr(value, "total_seconds") else value
