"""The API for child jobs: a workflow starts them once, and waits for them without a process."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from typing import Any, cast

from funker.client import functions
from funker.client.call_encoding import NOTHING
from funker.client.functions import Function, Submission
from funker.client.jobs import Job
from funker.protocol.errors import FunctionError
from funker_runtime.sdk import steps
from funker_runtime.workflow import flows
from funker_runtime.workflow.flows import Call, Flow, Wait, drive, drive_async
from funker_runtime.workflow.replay import Operation
from funker_runtime.workflow.run import Run

#: Leaves room for prefixes in the 255 characters of a step's name and of an idempotency key.
MAX_NAME_LENGTH = 220


class ChildJob(Job):
    """A job that a workflow has started. `result()` and `await` suspend the workflow."""

    def __init__(self, id: str, run: Run, operation: Operation) -> None:
        super().__init__(id)
        self._run = run
        self._operation = operation

    def result(self, timeout: float | None = None) -> Any:
        """Return the child's result. Raises `StepFailed` if it is dead, lost or cancelled."""
        if timeout is not None:
            raise TypeError("a child job has no timeout. Start it with funker.function(deadline=…)")
        return drive(self._result_flow())

    def __await__(self) -> Generator[Any, None, Any]:
        return drive_async(self._result_flow()).__await__()

    def _result_flow(self) -> Flow:
        yield from _first_flow([self])
        return (yield from steps.result_flow(self._run, self._operation))


def start_child(
    name: str, function: str | Function | Submission, value: Any = NOTHING, /, **kwargs: Any
) -> ChildJob:
    """Submit a job exactly once, however often the workflow is replayed.

        child = funker.start_child(f"resize {number}", "resize", image=url)
        thumbnail = child.result()

    `name` is unique in the workflow, like a step's. To set options, pass
    `funker.function("resize").later(retries=3)` as the function.
    """
    return cast("ChildJob", drive(_start_flow(name, function, value, kwargs)))


def wait_all(children: Iterable[ChildJob], /) -> list[Any]:
    """Suspend the job until all children have ended, and return their results in the same order.

    Raises `StepFailed` for the first in the list that has failed.
    """
    return cast("list[Any]", drive(_all_flow([*children])))


def wait_any(children: Iterable[ChildJob], /) -> ChildJob:
    """Suspend the job until one of the children has ended, and return the one that ended first."""
    return cast("ChildJob", drive(_first_flow([*children])))


async def start_child_async(
    name: str, function: str | Function | Submission, value: Any = NOTHING, /, **kwargs: Any
) -> ChildJob:
    """See `funker.start_child`."""
    return cast("ChildJob", await drive_async(_start_flow(name, function, value, kwargs)))


async def wait_all_async(children: Iterable[ChildJob], /) -> list[Any]:
    """See `funker.wait_all`."""
    return cast("list[Any]", await drive_async(_all_flow([*children])))


async def wait_any_async(children: Iterable[ChildJob], /) -> ChildJob:
    """See `funker.wait_any`."""
    return cast("ChildJob", await drive_async(_first_flow([*children])))


def _start_flow(
    name: str, function: str | Function | Submission, value: Any, kwargs: dict[str, Any]
) -> Flow:
    run: Run = yield from steps.workflow_flow("start a child job")
    if len(name) > MAX_NAME_LENGTH:
        raise ValueError(f"the name of a child job has more than {MAX_NAME_LENGTH} characters")
    target = functions.function(function) if isinstance(function, str) else function
    submission = target if isinstance(target, Submission) else target.later()

    def submit() -> str:
        key = submission.options.get("idempotency_key") or steps.idempotency_key()
        keyed = submission._replace(options={**submission.options, "idempotency_key": key})
        return keyed.submit(value, **kwargs).id

    policy = steps.Step(name, retries=5, idempotent=True, no_retry=(TypeError, FunctionError))
    id = yield from steps.step_flow(policy, Call(submit, is_blocking=True))
    # Reached at once, so that the outcome is kept even if the workflow asks for it weeks later.
    operation = Operation(f"result of {name}", "child", child=id)
    run.reach(operation)
    return ChildJob(id, run, operation)


def _first_flow(children: Sequence[ChildJob]) -> Flow:
    run: Run = yield from steps.workflow_flow("wait for a child job")
    if not children or not all(isinstance(child, ChildJob) for child in children):
        raise TypeError("expected one or more jobs from `funker.start_child`")
    yield Wait(run, [child._operation for child in children])
    if run.is_closed:
        flows.unwind(run)
    ended = [child for child in children if child._operation.is_delivered]
    return min(ended, key=lambda child: (child._operation.entry or {})["sequence"])


def _all_flow(children: Sequence[ChildJob]) -> Flow:
    for child in children:
        yield from _first_flow([child])
    results = []
    for child in children:
        results.append((yield from steps.result_flow(child._run, child._operation)))  # noqa: PERF401
    return results
