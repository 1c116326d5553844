"""`submit_many` in a job: a `Group` whose jobs are started and awaited as its children."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from typing import Any, cast
from weakref import WeakKeyDictionary

from funker.client import jobs_api
from funker.client.call_encoding import Errors, value_or_error
from funker.client.functions import Submission
from funker.client.groups import Group
from funker.protocol.errors import CallError
from funker_runtime.sdk import child_jobs, steps
from funker_runtime.sdk.child_jobs import ChildJob
from funker_runtime.workflow.flows import Flow, drive, drive_async
from funker_runtime.workflow.run import Run

#: Leaves room in a step's name. Journals depend on it.
_MAX_FUNCTION_LENGTH = 128

#: How many groups of each function a run has started.
_started: WeakKeyDictionary[Run, Counter[str]] = WeakKeyDictionary()


def start(submission: Submission, values: Iterable[Any]) -> ChildGroup:
    return cast("ChildGroup", drive(_start_flow(submission, [*values])))


async def start_async(submission: Submission, values: Iterable[Any]) -> ChildGroup:
    return cast("ChildGroup", await drive_async(_start_flow(submission, [*values])))


def _start_flow(submission: Submission, values: list[Any]) -> Flow:
    run: Run = yield from steps.workflow_flow("start a group")
    function = submission.function.name[:_MAX_FUNCTION_LENGTH]
    counts = _started.setdefault(run, Counter())
    counts[function] += 1
    # Errors quote the name, so it resembles the handler's code.
    name = f"{function}.submit_many #{counts[function]}"
    children, id = yield from child_jobs._start_many_flow(name, submission, values, as_group=True)
    return ChildGroup(id, name, children)


class ChildGroup(Group):
    """A group that a workflow has started. Its failures are `StepFailed`, as for any child."""

    def __init__(self, id: str, name: str, children: list[ChildJob]) -> None:
        super().__init__(id)
        self._name = name
        self._children = children
        self._retries = 0

    def results(self, *, errors: Errors = "raise", timeout: float | None = None) -> list[Any]:
        get = value_or_error(errors)
        _refuse_timeout(timeout)
        drive(child_jobs._all_ended_flow(self._children))
        return [get(self._result_of, index) for index in range(len(self._children))]

    def __await__(self) -> Generator[Any, None, list[Any]]:
        yield from drive_async(child_jobs._all_ended_flow(self._children)).__await__()
        return self.results()

    def as_completed(
        self, *, errors: Errors = "raise", timeout: float | None = None
    ) -> Iterator[tuple[int, Any]]:
        get = value_or_error(errors)
        _refuse_timeout(timeout)
        if self._children:
            run: Run = drive(steps.workflow_flow("wait for a child job"))
            for index in child_jobs._in_order_of_ends(run, self._children):
                yield index, get(self._result_of, index)

    def retry(self) -> int:
        """Wait for all jobs, run the failed ones again, and return how many."""
        results = self.results(errors="return")
        if not (
            failed := [index for index, each in enumerate(results) if isinstance(each, CallError)]
        ):
            return 0
        self._retries += 1
        retried = self._once(jobs_api.retry_group(self.id, force=True))["retried"]
        for index in failed:  # the journal keeps each failure, so the next outcome needs a new step
            child = self._children[index]
            name = f"{self._name} {index}, retry {self._retries}"
            self._children[index] = child_jobs._reach(child._run, name, child.id)
        return retried

    def _result_of(self, index: int) -> Any:
        child = self._children[index]
        return drive(steps.result_flow(child._run, child._operation))


def _refuse_timeout(timeout: float | None) -> None:
    if timeout is not None:
        raise TypeError("a job's group has no timeout. Start it with funker.function(deadline=…)")
