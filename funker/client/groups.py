"""The durable map: `Function.submit_many` submits a job for each input, as one `Group`."""

from __future__ import annotations

import hashlib
import math
import os
import time
from collections.abc import Container, Generator, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from funker.client import effects, jobs, jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.call_encoding import Errors, value_or_error
from funker.client.caller_settings import max_body
from funker.client.early_effects import Effect
from funker.client.jobs import SendRequest
from funker.protocol.errors import CallError, DeadlineExceeded

T = TypeVar("T")

#: Maximum number of jobs in one request. They share a commit, for which other jobs wait.
BATCH_SIZE = 500
#: Allowance for the options of one job in a request, in bytes.
OPTIONS_BYTES = 4096
#: Pause after a page of results that isn't full, so that the next has more than one.
PAGE_INTERVAL_S = 0.05
FULL_PAGE_RESULTS = 100


class Group:
    """The jobs of `submit_many`, which go on without their submitter.

        group = funker.function("add").submit_many({"x": x, "y": 1} for x in range(1000))
        group.results()  # [1, 2, …]

    `Group(id)` refers to an existing group. With `errors="return"`, a failed job's `CallError`
    takes the place of its result. `timeout` is in seconds, and raises `DeadlineExceeded`.
    `await group` returns the `results()` once all jobs have ended.
    """

    def __init__(self, id: str, *, ask: SendRequest | None = None) -> None:
        #: Empty for a group without inputs.
        self.id = id
        self._send: SendRequest = jobs.send_jobs_request if ask is None else ask

    def __repr__(self) -> str:
        return f"Group({self.id!r})"

    def progress(self) -> dict[str, int]:
        """Return the group's `size`, the number of its jobs in each state, and the `missing`.

        Jobs are missing if they were deleted, or if the submitter stopped before it sent them.
        """
        if not self.id:
            return dict.fromkeys(("size", "waiting", "running", *sorted(jobs.FINAL), "missing"), 0)
        return self._once(jobs_api.status(self.id))["group"]

    def results(self, *, errors: Errors = "raise", timeout: float | None = None) -> list[Any]:
        """Wait for the jobs, and return their results in the order of the inputs."""
        get = value_or_error(errors)
        return [get(self._decode, reply) for reply in self._in_order(_deadline(timeout))]

    def __await__(self) -> Generator[Any, None, list[Any]]:
        return self._results().__await__()

    async def _results(self) -> list[Any]:
        import asyncio  # imported lazily because it takes 25 ms

        effects.refuse_in_workflow("results of a group", "the job hasn't submitted it")
        replies: list[dict[str, Any]] = []
        while self.id:
            request = jobs_api.group_results(self.id, start=len(replies), wait_s=jobs.LONG_POLL_S)
            page = await jobs.send_jobs_request_async(request)
            replies += page["results"]
            if len(replies) >= page["size"]:
                break
            await asyncio.sleep(_pause_s(page))
        return [*map(self._decode, replies)]

    def as_completed(
        self, *, errors: Errors = "raise", timeout: float | None = None
    ) -> Iterator[tuple[int, Any]]:
        """Yield the index of each input with its result, as the jobs finish."""
        get = value_or_error(errors)
        for reply in self._as_completed(_deadline(timeout)):
            yield reply["index"], get(self._decode, reply)

    def retry(self) -> int:
        """Run the failed and cancelled jobs again, and return how many. Skips `lost` ones."""
        return self._once(jobs_api.retry_group(self.id))["retried"] if self.id else 0

    def cancel(self) -> None:
        """Cancel the unfinished jobs and their descendants, even if they run."""
        if self.id:
            self._once(jobs_api.cancel(self.id))

    def _decode(self, reply: Mapping[str, Any]) -> Any:
        try:
            return jobs.decode_job_result(reply)
        except CallError as error:
            error.add_note(f"This is the input {reply['index']} of the group {self.id}.")
            raise

    def _once(self, request: BuiltinRequest[T]) -> T:
        """Send a request about the group. A workflow's replay gets the same reply."""
        effect = Effect(f"{request.operation} of a group", self.id.encode(), is_repeatable=True)
        reply: T = effects.request(lambda: effect, lambda _key: self._send(request))
        return reply

    def _in_order(self, deadline: float, known: Container[int] = ()) -> Iterator[dict[str, Any]]:
        """Yield the replies of the members in order, except those whose index is `known`."""
        start = 0
        has_ended = not self.id
        while not has_ended:
            while start in known:
                start += 1
            page = self._page(deadline, start=start)
            yield from (reply for reply in page["results"] if reply["index"] not in known)
            start += len(page["results"])
            has_ended = start >= page["size"]
            time.sleep(0 if has_ended else _pause_s(page))

    def _as_completed(self, deadline: float) -> Iterator[dict[str, Any]]:
        known: set[int] = set()
        after = (0.0, 0)
        has_ended = not self.id
        while not has_ended:
            page = self._page(deadline, ended_after=after)
            for reply in page["results"]:
                after = reply["ended_at"], reply["index"]
                if reply["index"] not in known:  # a job that is retried ends again
                    known.add(reply["index"])
                    yield reply
            has_ended = page["has_ended"] or len(known) >= page["size"]
            time.sleep(0 if has_ended else _pause_s(page))
        # A job may be committed after one that has ended later, or be missing.
        yield from self._in_order(deadline, known)

    def _page(self, deadline: float, **position: Any) -> jobs_api.GroupResults:
        effects.refuse_in_workflow("results of a group", "the job hasn't submitted it")
        left_s = max(deadline - time.monotonic(), 0.0)
        request = jobs_api.group_results(self.id, **position, wait_s=min(left_s, jobs.LONG_POLL_S))
        page: jobs_api.GroupResults = self._send(request)
        if not (page["results"] or page["has_ended"]) and time.monotonic() >= deadline:
            raise DeadlineExceeded(f"timed out waiting for the group {self.id}")
        return page


def _pause_s(page: jobs_api.GroupResults) -> float:
    return PAGE_INTERVAL_S if len(page["results"]) < FULL_PAGE_RESULTS else 0.0


def _deadline(timeout: float | None) -> float:
    return math.inf if timeout is None else time.monotonic() + timeout


def submit(requests: Sequence[dict[str, Any]], send: SendRequest) -> Group:
    """Submit the requests of `jobs_api.submit` as a group. They may share an idempotency key."""
    if not requests:
        return Group("")
    own_key = requests[0].get("idempotency_key")
    key = hashlib.sha256(ascii(own_key).encode()).hexdigest() if own_key else os.urandom(16).hex()
    for index, request in enumerate(requests):
        request["group"] = {"key": key, "index": index, "size": len(requests)}
        if own_key:
            request["idempotency_key"] = f"{own_key}:{index}"
    first, *_ = submit_in_batches(requests, send)
    jobs.submitted(first)  # issues the warnings, which are the same for all
    return Group(first["group_id"], ask=send)


def submit_in_batches(
    requests: Sequence[Mapping[str, Any]], send: SendRequest
) -> list[jobs_api.Submitted]:
    """Submit jobs in as few requests as their size allows."""
    batches: list[list[Mapping[str, Any]]] = [[]]
    size = 0
    limit = max_body()
    for request in requests:
        if request.get("debounce") and "group" in request:
            raise TypeError("the jobs of a group can't be debounced: each would cancel the others")
        request_size = len(request["body"]) + OPTIONS_BYTES
        if batches[-1] and (size + request_size > limit or len(batches[-1]) >= BATCH_SIZE):
            batches.append([])
            size = 0
        batches[-1].append(request)
        size += request_size
    return [job for batch in batches for job in send(jobs_api.submit_many(batch))]
