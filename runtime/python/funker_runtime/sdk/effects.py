"""Records Funker's own effects as steps of the running workflow. See `funker.client.effects`.

The run sends an effect once its step has begun. No branch has to be waiting for it by then, which
lets `map` keep several calls under way.
"""

from __future__ import annotations

import contextvars
import hashlib
import threading
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING, NoReturn, cast

from funker.client import call_context, effects
from funker.client.early_effects import Effect
from funker.client.transport import pool
from funker.protocol.errors import FunkerError
from funker.protocol.messages import Error, Result
from funker_runtime.workflow import effect_steps, flows
from funker_runtime.workflow.flows import Flow, Wait, current_run, drive, drive_async
from funker_runtime.workflow.replay import Operation
from funker_runtime.workflow.run import Run

if TYPE_CHECKING:
    from concurrent.futures import Future


def records_effects() -> bool:
    """Return whether the effects of the current code belong into the job's journal."""
    run = _run()
    if run.is_closed:  # a stopped run refuses them, and a finished one has no journal any more
        return run.job.is_stopped
    # A thread that a step starts has no context that would tell.
    is_unknown = call_context.current_job.get() is None
    if is_unknown and run.own_steps and not run.branches.has_thread(threading.get_ident()):
        return False
    return run.records_effects()


def start(effect: Effect, send: effects.Send[Result | Error]) -> Operation:
    """Begin an effect."""
    run = _run()
    drive(flows.refuse_if_closed(run))
    operation = effect_steps.operation_of(effect)
    context = contextvars.copy_context()

    def send_and_report() -> None:
        try:
            with effects.sending(effect) as outcomes:
                outcomes.append(send(_key(run, operation)))
        except Exception as error:  # noqa: BLE001 - such as an error of an uploaded file
            outcomes = [effects.unexpected(error)]
        run.report_effect(operation, outcomes[0])

    operation.launch = lambda: pool.threads().submit(context.run, send_and_report)
    run.reach(operation)
    return operation


async def run_async(
    effect: Effect, send: effects.Send[Awaitable[Result | Error]]
) -> Result | Error:
    """Like `start`, but in the running event loop. Cancelling the task cancels the effect."""
    import asyncio

    run = _run()
    await drive_async(flows.refuse_if_closed(run))
    operation = effect_steps.operation_of(effect)
    context = contextvars.copy_context()
    loop = asyncio.get_running_loop()
    launched: list[Future[Result | Error]] = []

    async def send_in_loop() -> Result | Error:
        try:
            with effects.sending(effect) as outcomes:
                outcomes.append(await send(_key(run, operation)))
        except Exception as error:  # noqa: BLE001 - such as an error of an uploaded file
            return effects.unexpected(error)
        return outcomes[0]

    def report(future: Future[Result | Error]) -> None:
        outcome = None if future.cancelled() else future.result()
        pool.threads().submit(context.copy().run, run.report_effect, operation, outcome)

    def launch() -> None:
        launched.append(context.copy().run(asyncio.run_coroutine_threadsafe, send_in_loop(), loop))
        launched[0].add_done_callback(report)

    operation.launch = launch
    run.reach(operation)
    try:
        return cast("Result | Error", await drive_async(_outcome_flow(run, operation)))
    finally:
        for future in launched:
            future.cancel()


def wait(operation: Operation) -> Result | Error:
    """Block until it is the turn of an effect, and return its outcome."""
    return cast("Result | Error", drive(_outcome_flow(_run(), operation)))


def first_delivered(operations: Sequence[Operation]) -> Operation:
    """Block until it is the turn of one of these effects, and return the earliest."""
    run = _run()
    run.wait(operations)
    if run.is_closed:
        flows.unwind(run)
    delivered = [each for each in operations if each.is_delivered]
    return min(delivered, key=lambda each: each.entry["sequence"] if each.entry else 0)


async def wait_async(operation: Operation) -> None:
    await drive_async(_outcome_flow(_run(), operation))


def stop(problem: str) -> NoReturn:
    """Fail the job, even if the handler catches this error."""
    error = FunkerError(problem)
    _run().stop(error)
    raise error


def _run() -> Run:
    run = current_run()
    assert run is not None
    return run


def _key(run: Run, operation: Operation) -> str:
    # Without a colon after the ID, which would make a submitted job a child. See `descendants`.
    return f"{run.job_id}-{hashlib.sha256(operation.name.encode()).hexdigest()[:16]}"


def _outcome_flow(run: Run, operation: Operation) -> Flow:
    try:
        yield Wait(run, [operation])
    except flows.TaskCancelled:
        run.cancel(operation)
        raise
    operation.launch = None  # frees the arguments
    if run.is_closed:
        flows.unwind(run)
    assert operation.entry is not None
    return effect_steps.outcome_of(operation.entry)
