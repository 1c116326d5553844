"""Makes Funker's own effects, such as calls and submissions, happen once in a workflow.

Outside of jobs and within steps, an effect is simply sent. Before a job's first step or wait, it
is also remembered in `early_effects`. From then on, `funker_runtime.sdk.effects` records it as a
step, so that a replay gets its outcome instead of sending it again.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import math
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextvars import copy_context
from types import FrameType
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast

from funker.client import call_context
from funker.client.call_context import RunningJob
from funker.client.call_encoding import encode_value, result_of
from funker.client.early_effects import EarlyEffect, Effect, unrecordable
from funker.client.transport import pool
from funker.protocol.errors import CallError, FunkerError
from funker.protocol.messages import Error, Result

if TYPE_CHECKING:
    from concurrent.futures import Future

T = TypeVar("T")

#: Builds an effect's description. Only a job pays for that.
Describe = Callable[[], Effect]
#: Sends an effect. Its argument is an idempotency key that every run of the job shares, or "".
Send = Callable[[str], T]

#: A longer input is replaced by its digest, so that a job doesn't keep it in memory.
_MAX_INPUT_BYTES = 256
#: The packages whose frames lie between the handler's code and an effect.
_MACHINERY = frozenset({"funker", "funker_runtime", "asyncio", "concurrent", "threading"})


def run(describe: Describe, send: Send[Result | Error]) -> Result | Error:
    """Send an effect, or replay it, and return its outcome."""
    if (job := _recording_job()) is None:
        return send("")
    effect = _located(describe())
    if (item := job.early_effects.add(effect)) is None:
        return cast("Result | Error", _workflow().wait(_workflow().start(effect, send)))
    return _in_turn(item, _send_early(job, item, send))


class Started(NamedTuple):
    """An effect that `start` has begun. A workflow's has only an `operation`."""

    future: Future[Result | Error] | None = None
    item: EarlyEffect | None = None
    operation: Any = None

    def outcome(self) -> Result | Error:
        """Wait for the outcome."""
        if self.future is None:
            return cast("Result | Error", _workflow().wait(self.operation))
        outcome = self.future.result()
        return outcome if self.item is None else _in_turn(self.item, outcome)


def start(describe: Describe, send: Send[Result | Error]) -> Started:
    """Like `run`, but in a thread."""
    if (job := _recording_job()) is None:
        return Started(pool.threads().submit(copy_context().run, send, ""))
    effect = _located(describe())
    if (item := job.early_effects.add(effect)) is None:
        return Started(operation=_workflow().start(effect, send))
    return Started(pool.threads().submit(copy_context().run, _send_early, job, item, send), item)


def first_ended(started: Collection[Started]) -> Started:
    """Wait for one of these effects to end. In a job, each replay gets the same one."""
    from concurrent.futures import FIRST_COMPLETED, wait

    operations = {each.item.operation if each.item else each.operation: each for each in started}
    if None not in operations:
        return operations[_workflow().first_delivered([*operations])]
    # These have ended before the job's first step, if it has had one.
    futures = {
        each.future: each
        for each in started
        if each.future and not (each.item and each.item.operation)
    }
    ended = [futures[future] for future in wait(futures, return_when=FIRST_COMPLETED).done]
    if ended[0].item is None:
        return ended[0]
    # An effect gets its sequence number a moment before its future is done.
    return min(futures.values(), key=lambda each: (each.item and each.item.sequence) or math.inf)


async def run_async(describe: Describe, send: Send[Awaitable[Result | Error]]) -> Result | Error:
    """Like `run`, in a coroutine."""
    if (job := _recording_job()) is None:
        return await send("")
    effect = _located(describe())
    if (item := job.early_effects.add(effect)) is None:
        return cast("Result | Error", await _workflow().run_async(effect, send))
    with _remembering(job, item) as outcomes:
        outcomes.append(await send(""))
    if item.operation is not None:
        await _workflow().wait_async(item.operation)
    return outcomes[0]


def request(describe: Describe, send: Send[T]) -> T:
    """Like `run`, for a request to `funker.jobs`. Returns its reply, or raises its `CallError`."""
    if _recording_job() is None:
        return send("")
    return cast("T", _reply_of(run(describe, lambda key: _as_result(send(key)))))


async def request_async(describe: Describe, send: Send[Awaitable[T]]) -> T:
    """Like `request`, in a coroutine."""
    if _recording_job() is None:
        return await send("")

    async def send_for_result(key: str) -> Result:
        return _as_result(await send(key))

    return cast("T", _reply_of(await run_async(describe, send_for_result)))


def is_recording() -> bool:
    """Whether the current code is a job's, and outside of its steps."""
    return _recording_job() is not None


def refuse_in_workflow(action: str, reason: str) -> None:
    """Note an effect that can't be recorded. It fails the job if that is or becomes a workflow."""
    if (job := _recording_job()) is not None:
        problem = unrecordable(_located(Effect(action)), reason)
        if not job.early_effects.refuse(problem):
            _workflow().stop(problem)


@contextlib.contextmanager
def sending(effect: Effect) -> Iterator[list[Result | Error]]:
    """Run the code that sends an effect as a step. Yields a list that ends up with its outcome."""
    outcomes: list[Result | Error] = []
    token = call_context.current_step.set(effect.action)
    try:
        yield outcomes
    except CallError as error:
        outcomes.append(Error(**error.fields()))
    finally:
        call_context.current_step.reset(token)


@contextlib.contextmanager
def _remembering(job: RunningJob, item: EarlyEffect) -> Iterator[list[Result | Error]]:
    outcome = None
    try:
        with sending(item.effect) as outcomes:
            yield outcomes
        outcome = outcomes[0]
    except Exception as error:
        outcome = unexpected(error)
        raise
    finally:
        size = len(outcome.body or b"") if isinstance(outcome, Result) else 0
        if isinstance(outcome, Error):
            size = len(outcome.message) + len(outcome.traceback) + len(outcome.output_tail)
        job.early_effects.end(item, outcome, size)


def unexpected(error: Exception) -> Error:
    """Return the outcome to record for an error of the caller's own, such as an unreadable file."""
    name = type(error).__name__
    return Error(code="function_error", message=f"{name}: {error}", exception_type=name)


def _send_early(job: RunningJob, item: EarlyEffect, send: Send[Result | Error]) -> Result | Error:
    with _remembering(job, item) as outcomes:
        outcomes.append(send(""))
    return outcomes[0]


def _in_turn(item: EarlyEffect, outcome: Result | Error) -> Result | Error:
    """If the job has become a workflow meanwhile, wait until the outcome is in its journal."""
    if item.operation is not None:
        _workflow().wait(item.operation)
    return outcome


def _recording_job() -> RunningJob | None:
    """Return the job whose effects the current code has, unless they are a step's."""
    try:
        job = call_context.job()
    except FunkerError:  # the thread belongs to one of several calls
        return None
    if job is None or call_context.current_step.get() or job.pid != os.getpid():
        return None
    if call_context.current_job.get() is None:
        thread = threading.current_thread()
        if thread.daemon and thread.ident in job.earlier_threads:
            return None  # a background thread of the process, such as one that reports metrics
    if job.call.get("is_first_run") and job.early_effects.is_open:
        return job
    return job if _workflow().records_effects() else None


def _workflow() -> Any:
    # By name, because that module imports this one, and only workflows should pay for loading it.
    return importlib.import_module("funker_runtime.sdk.effects")


def _located(effect: Effect) -> Effect:
    """Add the line of the handler's code, and shorten the input."""
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_globals.get("__name__", "").partition(".")[0] in _MACHINERY:
        frame = frame.f_back
    if frame:
        file = frame.f_code.co_filename.rpartition("/")[2]
        effect = effect._replace(where=f"{file}:{frame.f_lineno}")
    if len(effect.input) <= _MAX_INPUT_BYTES:
        return effect
    from hashlib import sha256

    return effect._replace(input=sha256(effect.input).digest())


def _as_result(reply: object) -> Result:
    from funker.protocol.attached import with_embedded_body  # callers without jobs don't need it

    content_type, body = encode_value(with_embedded_body(reply) if type(reply) is dict else reply)
    # The result of a failed job is recorded as a failure, so that a retry asks for it again.
    has_failed = isinstance(reply, dict) and "failure" in reply
    http: Any = {"status": 500, "headers": []} if has_failed else None
    return Result(id="", content_type=content_type, http=http, body=body)


def _reply_of(outcome: Result | Error) -> Any:
    return json.loads(result_of(outcome).body or b"")
