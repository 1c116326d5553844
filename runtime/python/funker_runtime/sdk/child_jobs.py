"""The API for child jobs: a workflow starts them once, and waits for them without a process."""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Generator, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, cast

from funker.client import functions, groups, jobs
from funker.client.call_encoding import NOTHING, encode_arguments
from funker.client.functions import Function, Submission
from funker.client.jobs import Job
from funker.protocol.errors import FunctionError
from funker.protocol.file_references import MARKER, without_names
from funker.protocol.messages import is_id
from funker_runtime.sdk import steps
from funker_runtime.workflow import flows
from funker_runtime.workflow.child_waits import ChildWait, awaiting_task
from funker_runtime.workflow.flows import Call, Flow, Wait, drive, drive_async
from funker_runtime.workflow.replay import Operation, ReplayDiverged
from funker_runtime.workflow.run import Run

#: Leaves room for prefixes in the 255 characters of a step's name and of an idempotency key.
MAX_NAME_LENGTH = 220
#: The same for `start_children`, which appends numbers.
MAX_BATCH_NAME_LENGTH = 200
#: The number of children that one step of `start_children` submits. Journals depend on it.
BATCH_SIZE = 100
#: Hexadecimal digits of the digest of a step's inputs. Journals depend on it.
DIGEST_LENGTH = 16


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
        with _waiting(self._run, ChildWait([self._operation], task=awaiting_task())):
            yield from _first_flow([self])
        return (yield from steps.result_flow(self._run, self._operation))


def start_child(
    name: str, function: str | Function | Submission, value: Any = NOTHING, /, **kwargs: Any
) -> ChildJob:
    """Submit a job exactly once, however often the workflow is replayed.

        child = funker.start_child(f"resize {photo.id}", "resize", image=photo.url)
        thumbnail = child.result()

    `name` is unique in the workflow, like a step's. To set options, pass
    `funker.function("resize").later(retries=3)` as the function.
    """
    return cast("ChildJob", drive(_start_flow(name, function, value, kwargs)))


def start_children(
    name: str, function: str | Function | Submission, values: Iterable[Any], /
) -> list[ChildJob]:
    """Submit a job for each value exactly once, in batches. Faster than `start_child` in a loop.

        children = funker.start_children("resize", "resize", [{"image": url} for url in urls])

    A mapping is passed as keyword arguments, and any other value as the only argument. Each replay
    must pass the same values in the same order, or the job stops.
    """
    return cast("list[ChildJob]", drive(_start_many_flow(name, function, [*values]))[0])


def wait_all(children: Iterable[ChildJob], /) -> list[Any]:
    """Suspend the job until all children have ended, and return their results in the same order.

    Raises `StepFailed` for the first in the list that has failed.
    """
    return cast("list[Any]", drive(_all_flow([*children])))


def wait_any(children: Iterable[ChildJob], /) -> ChildJob:
    """Suspend the job until one of the children has ended, and return the one that ended first."""
    return cast("ChildJob", drive(_any_flow([*children])))


async def start_child_async(
    name: str, function: str | Function | Submission, value: Any = NOTHING, /, **kwargs: Any
) -> ChildJob:
    """See `funker.start_child`."""
    return cast("ChildJob", await drive_async(_start_flow(name, function, value, kwargs)))


async def start_children_async(
    name: str, function: str | Function | Submission, values: Iterable[Any], /
) -> list[ChildJob]:
    """See `funker.start_children`."""
    children, _ = await drive_async(_start_many_flow(name, function, [*values]))
    return cast("list[ChildJob]", children)


async def wait_all_async(children: Iterable[ChildJob], /) -> list[Any]:
    """See `funker.wait_all`."""
    return cast("list[Any]", await drive_async(_all_flow([*children])))


async def wait_any_async(children: Iterable[ChildJob], /) -> ChildJob:
    """See `funker.wait_any`."""
    return cast("ChildJob", await drive_async(_any_flow([*children])))


def _start_flow(
    name: str, function: str | Function | Submission, value: Any, kwargs: dict[str, Any]
) -> Flow:
    run: Run = yield from steps.workflow_flow("start a child job")
    if len(name) > MAX_NAME_LENGTH:
        raise ValueError(f"the name of a child job has more than {MAX_NAME_LENGTH} characters")
    submission = _submission(function)

    def submit() -> str:
        return submission._with_key(steps.idempotency_key()).submit(value, **kwargs).id

    try:
        digest = _digest([_body_of(kwargs if value is NOTHING else value)], 1)
    except TypeError:  # the step fails for the same reason, where the handler may expect that
        digest = ""
    starts = {"function": submission.function.name, "digest": digest}
    id = yield from steps.step_flow(_submit_policy(name), Call(submit, is_blocking=True), starts)
    if not is_id(id):
        message = f"{name!r} is a child job now, but the job has recorded a step"
        yield from steps.stop_flow(run, ReplayDiverged(message))
    return _reach(run, name, id)


def _start_many_flow(
    name: str, function: str | Function | Submission, values: list[Any], *, as_group: bool = False
) -> Flow:
    """Return the children, and the ID of their group or ""."""
    run: Run = yield from steps.workflow_flow("start a child job")
    if len(name) > MAX_BATCH_NAME_LENGTH:
        raise ValueError(f"the name of child jobs has more than {MAX_BATCH_NAME_LENGTH} characters")
    submission = _submission(function)
    if submission.options.get("idempotency_key"):
        raise TypeError("children can't share an idempotency_key. Use `funker.start_child`")
    if not values and run.has_recorded(f"{name} from 0"):
        yield from _stop_for_other_values(run, name, has_files=False)
    bodies = [*map(_body_of, values)]
    # A file's name doesn't count, because a temporary file has another one in each replay. But the
    # same names in another order would assign the results to the wrong files.
    has_files = any(MARKER in body for body in bodies)
    order = [_digest(sorted(bodies), 0), _digest(bodies, 0)] if has_files else []
    starts = {"function": submission.function.name, "digest": ""}
    children = []
    group_id = ""
    for start in range(0, len(values), BATCH_SIZE):
        batch = values[start : start + BATCH_SIZE]
        digest = _digest(map(without_names, bodies[start : start + BATCH_SIZE]), len(values))
        inputs = {"digest": digest, "order": order} if order else {"digest": digest}
        key = f"{run.job_id}:{name}"
        first = {"key": key, "index": start, "size": len(values)} if as_group else None
        call = Call(partial(_submit_batch, submission, batch, inputs, first), is_blocking=True)
        started = yield from steps.step_flow(_submit_policy(f"{name} from {start}"), call, starts)
        earlier = started.get("order", [])
        if started["digest"] != digest or (earlier[:1] == order[:1] and earlier != order):
            yield from _stop_for_other_values(run, name, has_files=has_files)
        ids = started["ids"]
        group_id = started.get("group_id", "")
        children += [_reach(run, f"{name} {number}", id) for number, id in enumerate(ids, start)]
    return children, group_id


def _stop_for_other_values(run: Run, name: str, *, has_files: bool) -> Flow:
    message = (
        f"{name!r} has started children for other values than this replay has, or in another "
        "order. A job's handler runs again from the top after a wait. Read changing data in a step"
    )
    if has_files:
        message += ". If the bytes of a file differ each time, make that file in a step, too"
    yield from steps.stop_flow(run, ReplayDiverged(message))


def _body_of(value: Any) -> bytes:
    # Only the step refuses an excluded field, so a journal that has such children replays.
    return encode_arguments(value, allows_excluded=True)[1]


def _digest(bodies: Iterable[bytes], total: int) -> str:
    """Identify the values of one step, and the number of values in all steps."""
    digest = hashlib.sha256(str(total).encode())
    for body in bodies:
        digest.update(b" %d %b" % (len(body), body))
    return digest.hexdigest()[:DIGEST_LENGTH]


def _submit_batch(
    submission: Submission, values: list[Any], inputs: dict[str, Any], first: dict[str, Any] | None
) -> dict[str, Any]:
    """Submit the jobs of one step. `first` is the place of the first one in a group."""
    requests = []
    for number, value in enumerate(values):
        request = submission._with_key(f"{steps.idempotency_key()}:{number}")._request(value, {})
        if first:
            request["group"] = first | {"index": first["index"] + number}
        requests.append(request)
    replies = groups.submit_in_batches(requests, jobs.send_jobs_request)
    started = {"ids": [jobs.submitted(reply).id for reply in replies], **inputs}
    return started | {"group_id": replies[0]["group_id"]} if first else started


def _submission(function: str | Function | Submission) -> Submission:
    target = functions.Function(function) if isinstance(function, str) else function
    return target if isinstance(target, Submission) else target.later()


def _submit_policy(name: str) -> steps.Step:
    return steps.Step(name, retries=5, idempotent=True, no_retry=(TypeError, FunctionError))


def _reach(run: Run, name: str, id: str) -> ChildJob:
    # Reached at once, so that the outcome is kept even if the workflow asks for it weeks later.
    operation = Operation(f"result of {name}", "child", child=id)
    run.reach(operation)
    return ChildJob(id, run, operation)


@contextlib.contextmanager
def _waiting(run: Run, wait: ChildWait) -> Iterator[None]:
    run.child_waits[id(wait)] = wait
    try:
        yield
    finally:
        del run.child_waits[id(wait)]


def _operations(children: Sequence[ChildJob]) -> list[Operation]:
    if not children or not all(isinstance(child, ChildJob) for child in children):
        raise TypeError("expected one or more jobs from `funker.start_child`")
    return [child._operation for child in children]


def _first_flow(children: Sequence[ChildJob]) -> Flow:
    """Return the child that ends first. The caller must be `_waiting` for the children."""
    run: Run = yield from steps.workflow_flow("wait for a child job")
    yield Wait(run, _operations(children))
    if run.is_closed:
        flows.unwind(run)
    ended = [child for child in children if child._operation.is_delivered]
    return min(ended, key=lambda child: (child._operation.entry or {})["sequence"])


def _any_flow(children: Sequence[ChildJob]) -> Flow:
    run: Run = yield from steps.workflow_flow("wait for a child job")
    with _waiting(run, ChildWait(_operations(children))):
        return (yield from _first_flow(children))


def _in_order_of_ends(run: Run, children: Sequence[ChildJob]) -> Iterator[int]:
    """Yield the index of each child as it ends. A loop of `wait_any` would take quadratic time."""
    wait = ChildWait(_operations(children))
    indexes = {operation.name: index for index, operation in enumerate(wait.operations)}
    for place in run.in_order_of_delivery(wait.operations):
        with _waiting(run, wait):
            run.wait([place])
        if run.is_closed:
            flows.unwind(run)
        yield indexes[place.name]


def _all_ended_flow(children: Sequence[ChildJob]) -> Flow:
    if not children:
        return
    run: Run = yield from steps.workflow_flow("wait for a child job")
    with _waiting(run, ChildWait(_operations(children), needs_all=True)):
        for child in children:
            yield from _first_flow([child])


def _all_flow(children: Sequence[ChildJob]) -> Flow:
    yield from _all_ended_flow(children)
    results = []
    for child in children:
        results.append((yield from steps.result_flow(child._run, child._operation)))  # noqa: PERF401
    return results
