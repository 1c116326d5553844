"""Durable workflow steps, on the handler's side. `funker.jobs.queue.steps` stores their results.

When a job resumes, its handler is replayed from the start, and finished steps return their stored
results. Suspending a job exits the process without running `finally` blocks. Only in a long-lived
process (`isolation: none`) is the handler unwound instead, with `Paused`.

Invariants:
- A run is suspended only while none of its steps is running, and then stays suspended.
- A suspended run starts no step, and its call ends as a pause (`handler.pause_result`), whatever
  the handler does with `Paused`.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Generator
from contextvars import ContextVar
from types import CoroutineType
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, cast

from funker.client import call_context, jobs, jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.call_encoding import decode_value, encode_value
from funker.protocol.errors import CallError, FunctionError, FunkerError
from funker_runtime.codec import error_report
from funker_runtime.codec.errors import permanent
from funker_runtime.invocation import handler, worker_link
from funker_runtime.invocation.handler import Paused
from funker_runtime.sdk.throttle import Throttle
from funker_runtime.settings import call_timeout_ms

if TYPE_CHECKING:
    from datetime import datetime, timedelta
    from types import FrameType

P = ParamSpec("P")
T = TypeVar("T")
Fields = dict[str, Any]
#: Sans-I/O logic. Yields a request for `funker.jobs`, seconds to sleep, or None to run the step's
#: function.
Flow = Generator[BuiltinRequest[Any] | float | None, Any, Any]

#: Delay between attempts to reach the job service.
RETRY_DELAY_S = 0.5
#: Error codes after which a request to the job service is retried.
TRANSIENT_ERROR_CODES = ("router_unavailable", "queue_full", "deadline_exceeded", "replica_lost")
#: With concurrent branches, how long no step must have run before a waiting one suspends the job.
QUIET_PERIOD_S = 0.05
#: Minimum interval between progress updates.
PROGRESS_INTERVAL_S = 0.2
#: The modules whose stack frames lie below the function that a thread runs.
_THREAD_MODULES = ("threading", "concurrent.futures.thread")

#: The name of the step that is running in this context.
_current_step: ContextVar[str] = ContextVar("funker_step", default="")
#: The run token and name of the previous step in this context, used to name anonymous sleeps.
_previous_step: ContextVar[tuple[str, str]] = ContextVar("funker_step_before", default=("", ""))
_lock = threading.Lock()
#: Per thread: `task` is the `_task_frame` in which `Paused` was last raised, and `run` is its run.
_unwound = threading.local()


class StepFailed(FunctionError):
    """Raised for a step that has failed its last retry, and again whenever the job is replayed.

    `exception_type` names the exception that the step raised.
    """


class _Run:
    """One execution of a job's handler, shared by its threads."""

    def __init__(self, job: call_context.RunningJob) -> None:
        self.job = job
        self.call = job.call
        self.token = os.urandom(8).hex()
        #: Half of the timeout. After this, the next step starts in a new call with a fresh timeout.
        self.handoff_at = job.started_at + call_timeout_ms(job.call) / 2000
        #: The finished steps of earlier runs, by name. None until loaded.
        self.finished_steps: dict[str, Fields] | None = None
        self.used_names: set[str] = set()
        self.waiting: list[str] = []
        #: The highest position of a finished step that this run has reached.
        self.passed = 0
        #: The number of steps in progress.
        self.running = 0
        #: The number of step functions that this run has executed.
        self.executed = 0
        self.quiet_since = 0.0
        self.progress_throttle = Throttle(PROGRESS_INTERVAL_S)

    @property
    def is_suspended(self) -> bool:
        return self.job.suspended_on is not None

    def is_quiet(self, seconds: float) -> bool:
        return not self.running and time.monotonic() >= self.quiet_since + seconds


def step(name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `function(*args, **kwargs)` once in a job, and return its result.

        payment = funker.step("charge", charge, order)

    When the job is replayed, `step` returns the stored result, which is a JSON value or `bytes`. A
    failed step is retried as often as the job would be, and then `step` raises `StepFailed`. A
    result that can't be stored stops the job instead, because the step has had its effect.
    Outside of a job, or inside another step, the function simply runs.
    """
    return cast("T", _drive(_step(name), lambda: function(*args, **kwargs)))


def sleep(until: float | str | datetime | timedelta, /, *, name: str = "") -> None:
    """Suspend the job, and resume it later.

    `until` is a duration like `60` or `"2d"`, a time, or a schedule as for `--schedule`.
    """
    _drive(_wait("sleep", name, until))


def wait_for(name: str, /, *, within: float | str | datetime | timedelta) -> Any:
    """Suspend the job until it gets this signal, and return the signal's value.

    `Job.signal` sends one. A signal sent before the wait counts, too. Raises `TimeoutError` if none
    arrives `within` the time.
    """
    return _drive(_wait("wait", name, within))


async def step_async(
    name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
) -> T:
    """Await a coroutine once in a job. See `funker.step`."""
    return cast("T", await _drive_async(_step(name), lambda: function(*args, **kwargs)))


async def sleep_async(until: float | str | datetime | timedelta, /, *, name: str = "") -> None:
    """See `funker.sleep`."""
    await _drive_async(_wait("sleep", name, until))


async def wait_for_async(name: str, /, *, within: float | str | datetime | timedelta) -> Any:
    """See `funker.wait_for`."""
    return await _drive_async(_wait("wait", name, within))


def idempotency_key() -> str:
    """Return an idempotency key for other services, the same for every run of this step."""
    run = _current_run()
    scope = run.call["job"] if run else call_context.parent() or os.urandom(16).hex()
    return f"{scope}:{_current_step.get()}"


def progress(fraction: float, text: str = "") -> None:
    """Report a job's progress, from 0 to 1, for `funker jobs ls` and the dashboard.

    At most five updates per second are sent, always including the latest. They have no effect
    outside of a job.
    """
    if (run := _current_run()) is None:
        return
    request = jobs_api.progress(run.call["job"], min(max(fraction, 0), 1), text[:200])

    def send() -> None:
        if call_context.job() is run.job:  # a delayed update may outlive its call
            with contextlib.suppress(CallError):
                send_request(request, deadline=1)

    run.progress_throttle.run(send, immediately=fraction >= 1)


#: `funker.testing.job` replaces this.
send_request = jobs.send_jobs_request


def _current_run() -> _Run | None:
    # A thread that outlives its suspended call must not join the process's next call.
    if (task := getattr(_unwound, "task", None)) is not None:
        if task is _task_frame():
            return cast("_Run", _unwound.run)
        _unwound.task = _unwound.run = None
    if (job := call_context.job()) is None:
        return None
    with _lock:
        job.run = job.run or _Run(job)
    return cast("_Run", job.run)


# Sans-I/O logic, shared by the synchronous and asynchronous APIs


def _step(name: str) -> Flow:
    run = _current_run()
    if _current_step.get():
        if run and run.is_suspended:  # in a task that has outlived its step
            yield from _refuse_step(run)
        return (yield None)
    if run:
        _previous_step.set((run.token, name))
        return _value((yield from _replay_or_run(run, name, {})), name)
    outcome = yield from _outcome(name)
    if "failure" in outcome:
        return _value({**outcome, "state": "dead"}, name)
    return decode_value(**outcome)


def _wait(kind: str, name: str, until: Any) -> Flow:
    if _current_step.get() or not (run := _current_run()):
        hint = "Submit a job with `funker.submit`. In a test, use `funker.testing.job`."
        raise FunkerError(f"only a job can {kind}, and not within a step. {hint}")
    if hasattr(until, "astimezone"):
        until = until.astimezone().isoformat()
    elif hasattr(until, "total_seconds"):
        until = until.total_seconds()
    if name:
        _previous_step.set((run.token, name))
    else:  # unlike a counter, this name doesn't depend on the order in which branches run
        token, previous_step = _previous_step.get()
        name = base_name = f"sleep after {previous_step}"[:240] if token == run.token else "sleep"
        for number in range(2, len(run.used_names) + 2):
            name = f"{base_name} ({number})" if name in run.used_names else name
    record = yield from _replay_or_run(run, name, {"kind": kind, "until": until})
    if record["state"] == "dead":
        raise TimeoutError(record["failure"]["message"])
    return _value(record, name)


def _replay_or_run(run: _Run, name: str, fields: Fields) -> Flow:
    """Return a finished step's record, running the step first if needed, or suspend the job."""
    if run.is_suspended:
        yield from _refuse_step(run)
    is_main = _is_main_branch()
    with _lock:
        if name in run.used_names:
            hint = "Add what differs: f'charge {order}'"
            raise permanent(FunkerError(f"the job has two steps with the name {name!r}. {hint}"))
        run.used_names.add(name)
    if (record := (run.finished_steps or {}).get(name)) is None:
        if is_main and run.executed and time.monotonic() >= run.handoff_at:
            yield from _pause(run, "", is_main)
        with _lock:
            may_begin = not run.is_suspended  # another thread may have suspended it since
            if may_begin:
                run.running += 1
        if not may_begin:
            _unwind(run)
        try:
            record = yield from _run_step(
                run, name, fields | ({"passed": run.passed} if is_main else {})
            )
        finally:
            with _lock:
                run.running -= 1
                run.quiet_since = time.monotonic()
    if record["state"] not in ("done", "dead"):
        yield from _pause(run, name, is_main)
    run.passed = max(run.passed, record["position"])
    return record


def _run_step(run: _Run, name: str, fields: Fields) -> Flow:
    job_id = run.call["job"]
    record = yield from _request_with_retries(
        jobs_api.begin_step(
            job_id, name, run=run.token, with_finished=run.finished_steps is None, **fields
        )
    )
    run.finished_steps = run.finished_steps or {
        finished["name"]: finished for finished in record["steps"]
    }
    if record["state"] != "running":
        return record
    outcome = yield from _outcome(name)
    run.executed += 1
    if "failure" not in outcome:
        completion = jobs_api.complete_step(job_id, name, **outcome)
        try:
            return (yield from _request_with_retries(completion))
        except FunkerError as error:  # such as a result that exceeds the size of a request
            outcome = {"failure": {"message": error.message, "has_run": True}}
    failure = jobs_api.fail_step(job_id, name, run=run.token, **outcome)
    return (yield from _request_with_retries(failure))


def _outcome(name: str) -> Flow:
    """Run a step's function, and return the fields of its result or its failure."""
    token = _current_step.set(name)
    try:
        returned = yield None
    except Exception as error:  # noqa: BLE001 - a step can raise anything
        return {"failure": error_report.describe(error)}
    finally:
        _current_step.reset(token)
    if isinstance(returned, CoroutineType):  # its code hasn't run
        returned.close()
        misuse = TypeError("the step is a coroutine. Use `await funker.aio.step(…)`")
        return {"failure": error_report.describe(permanent(misuse))}
    try:
        content_type, body = encode_value(returned)
    except TypeError as error:
        message = f"its result is neither a JSON value nor bytes ({error.__context__})"
        failure = {"message": message, "exception_type": "TypeError", "permanent": True}
        return {"failure": failure | {"has_run": True}}
    return {"content_type": content_type, "body": body}


def _request_with_retries(request: BuiltinRequest[Any]) -> Flow:
    """Retry a request until the job service responds, so that a step that ran is never lost."""
    while True:
        try:
            return (yield request)
        except CallError as error:
            if error.code not in TRANSIENT_ERROR_CODES:
                raise permanent(FunkerError(f"{error.message}. {error.hint}".strip())) from None
        yield RETRY_DELAY_S


def _value(record: Fields, name: str) -> Any:
    if record["state"] == "done":
        return jobs.decode_job_result(record)
    message, exception_type, trace = (
        record["failure"].get(key, "") for key in ("message", "exception_type", "traceback")
    )
    text = f"the step {name!r} has failed: {message}"
    raise StepFailed(text, exception_type=exception_type, traceback=trace, permanent=True)


def _pause(run: _Run, name: str, is_main: bool) -> Flow:
    """Suspend the job once the steps of other branches have progressed as far as they can."""
    run.waiting.append(name)
    quiet_s = 0.0 if is_main and len(run.waiting) == 1 else QUIET_PERIOD_S
    while True:
        with _lock:  # no other branch may start a step or send the call's result
            if run.is_suspended:
                break
            if run.is_quiet(quiet_s):
                run.job.suspended_on = "\n".join(run.waiting)
                _exit_if_isolated(run)
                break
        yield QUIET_PERIOD_S / 10
    _unwind(run)


def _exit_if_isolated(run: _Run) -> None:
    """Send the suspended call's result and exit, unless the process serves other calls."""
    outlet: tuple[Any, int | None, int] = run.call.get("outlet") or (None, 0, 0)
    link, slot, max_body = outlet
    if slot is None and (result := handler.pause_result(run.job)):
        with contextlib.suppress(OSError, ValueError):  # the handler may have closed it
            sys.stdout.flush()
        worker_link.send_outcome(link, *worker_link.result_message(result, max_body))
        os._exit(0)


def _unwind(run: _Run) -> NoReturn:
    """Raise `Paused` in a branch of a suspended run."""
    # With concurrent calls, each thread's context already identifies its call.
    if call_context.current_call.get() is None:
        _unwound.task = _task_frame()
        _unwound.run = run
    raise Paused(run.job.suspended_on)


def _refuse_step(run: _Run) -> Flow:
    """Refuse a step. The delay keeps a handler's retry loop from starving other calls."""
    yield QUIET_PERIOD_S / 10
    _unwind(run)


def _task_frame() -> FrameType | None:
    """Return the frame of the function that a thread or a pool runs. None in the main thread."""
    if threading.current_thread() is threading.main_thread():
        return None
    outermost = None
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_globals.get("__name__") not in _THREAD_MODULES:
        if frame.f_globals is vars(handler):  # the thread runs whole calls, as in a test
            return None
        outermost = frame
        frame = frame.f_back
    return outermost


def _is_main_branch() -> bool:
    """Return whether this is the handler's main branch, not a thread or task that it started."""
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_globals.get("__name__") not in (handler.__name__, "asyncio.events"):
        frame = frame.f_back
    return frame is not None and frame.f_globals is vars(handler)


def _drive(flow: Flow, function: Callable[[], Any] = dict) -> Any:
    with contextlib.closing(flow):
        try:
            effect = next(flow)
            while True:
                try:
                    if isinstance(effect, float):
                        time.sleep(effect)
                    value = (
                        send_request(effect)
                        if isinstance(effect, BuiltinRequest)
                        else effect or function()
                    )
                except Exception as error:  # noqa: BLE001 - the flow decides
                    effect = flow.throw(error)
                else:
                    effect = flow.send(value)
        except StopIteration as end:
            return end.value


async def _drive_async(flow: Flow, function: Callable[[], Any] = dict) -> Any:
    import asyncio  # takes 25 ms
    import inspect

    with contextlib.closing(flow):
        try:
            effect = next(flow)
            while True:
                try:
                    if isinstance(effect, BuiltinRequest):
                        value = await asyncio.to_thread(send_request, effect)
                    else:
                        value = asyncio.sleep(effect) if effect else function()
                        # An ordinary function has already run, so its result must not be an error.
                        if inspect.isawaitable(value):
                            value = await value
                except Exception as error:  # noqa: BLE001 - the flow decides
                    effect = flow.throw(error)
                else:
                    effect = flow.send(value)
        except StopIteration as end:
            return end.value
