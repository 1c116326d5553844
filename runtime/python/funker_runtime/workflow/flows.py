"""Runs the logic of a durable operation in the branch that has reached it: a thread or a task.

That logic is a *flow*: a generator that does no I/O itself, so that both APIs share it.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from types import FrameType
from typing import Any, NamedTuple, NoReturn, cast

from funker.client import call_context
from funker_runtime.invocation import handler
from funker_runtime.invocation.handler import Paused
from funker_runtime.workflow.replay import Operation
from funker_runtime.workflow.run import Run, start_thread

#: Delay before a stopped run refuses an operation, so that a retry loop can't starve other calls.
REFUSAL_DELAY_S = 0.005
#: The modules whose stack frames lie below the function that a thread runs.
_THREAD_MODULES = ("threading", "concurrent.futures.thread")

_lock = threading.Lock()
#: Per thread: `task` is the `_task_frame` in which `Paused` was last raised, and `run` is its run.
_unwound = threading.local()


class Wait(NamedTuple):
    """Asks for `Run.wait`."""

    run: Run
    operations: Sequence[Operation]
    outcome: Mapping[str, Any] | None = None


class Call(NamedTuple):
    """Asks to call a step's function. The flow gets its result or its exception."""

    function: Callable[[], Any]
    run: Run | None = None
    timeout_s: float | None = None
    #: Whether an event loop must call the function in a thread.
    is_blocking: bool = False


class StepTimedOut(Exception):
    """Thrown into a flow whose step has exceeded its timeout."""


class TaskCancelled(BaseException):
    """Thrown into a flow whose task has been cancelled. The flow must not catch it."""


#: A flow may also yield the seconds to sleep.
Flow = Generator[Wait | Call | float, Any, Any]


def current_run() -> Run | None:
    """Return the run of the job that is being served, or None for an ordinary call."""
    # A thread that outlives its suspended call must not join the process's next call.
    if (task := getattr(_unwound, "task", None)) is not None:
        if task is _task_frame():
            return cast("Run", _unwound.run)
        _unwound.task = _unwound.run = None
    if (job := call_context.job()) is None:
        return None
    with _lock:
        job.run = job.run or Run(job)
    return cast("Run", job.run)


def refuse_if_closed(run: Run) -> Flow:
    if run.is_closed:
        yield REFUSAL_DELAY_S
        unwind(run)


def unwind(run: Run) -> NoReturn:
    """Raise `Paused` in a branch of a closed run."""
    # With concurrent calls, each thread's context already identifies its call.
    if call_context.current_call.get() is None:
        _unwound.task = _task_frame()
        _unwound.run = run
    raise Paused(run.job.suspended_on)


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


def drive(flow: Flow) -> Any:
    """Run a flow in the current thread, and return its result."""
    with contextlib.closing(flow):
        try:
            effect = next(flow)
            while True:
                try:
                    value = _perform(effect)
                except Exception as error:  # noqa: BLE001 - the flow decides
                    effect = flow.throw(error)
                else:
                    effect = flow.send(value)
        except StopIteration as end:
            return end.value


def _perform(effect: Wait | Call | float) -> Any:
    if isinstance(effect, Wait):
        return effect.run.wait(effect.operations, effect.outcome)
    if not isinstance(effect, Call):
        return time.sleep(effect)
    if effect.run is None:
        return effect.function()
    effect.run.branches.enter_operation(threading.get_ident())
    try:
        if effect.timeout_s is None:
            return effect.function()
        return _call_with_timeout(effect.function, effect.timeout_s)
    finally:
        effect.run.branches.leave_operation(threading.get_ident())


def _call_with_timeout(function: Callable[[], Any], timeout_s: float) -> Any:
    """Call a function in another thread, which is abandoned when the time is up."""
    from concurrent.futures import Future

    future: Future[Any] = Future()

    def call() -> None:
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - raised again by `result`
            future.set_exception(error)

    start_thread(call, "step").join(timeout_s)
    if not future.done():
        raise StepTimedOut
    return future.result()


async def drive_async(flow: Flow) -> Any:
    """Run a flow in the current task, and return its result."""
    import asyncio  # takes 25 ms

    with contextlib.closing(flow):
        try:
            effect = next(flow)
            while True:
                try:
                    value = await _perform_async(effect)
                except asyncio.CancelledError:
                    task = asyncio.current_task()
                    if isinstance(effect, Call) and not (task and task.cancelling()):
                        effect = flow.throw(RuntimeError("the step has awaited a cancelled task"))
                        continue
                    with contextlib.suppress(TaskCancelled):
                        flow.throw(TaskCancelled())
                    raise
                except Exception as error:  # noqa: BLE001 - the flow decides
                    effect = flow.throw(error)
                else:
                    effect = flow.send(value)
        except StopIteration as end:
            return end.value


async def _perform_async(effect: Wait | Call | float) -> Any:
    import asyncio

    if isinstance(effect, Wait):
        return await effect.run.wait_async(effect.operations, effect.outcome)
    if not isinstance(effect, Call):
        return await asyncio.sleep(effect)
    function = effect.function
    try:
        async with asyncio.timeout(effect.timeout_s) as timeout:
            value = await asyncio.to_thread(function) if effect.is_blocking else function()
            return await value if hasattr(value, "__await__") else value
    except TimeoutError:
        if timeout.expired():
            raise StepTimedOut from None
        raise
