"""The `funker.jobs` requests for groups. Those for one job accept a group's ID, too."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from pydantic import Field

from funker.jobs.api import cancel_requests, job_requests, step_requests
from funker.jobs.api.context import JobsContext, JobsRequest, SingleJobRequest
from funker.jobs.queue import groups
from funker.jobs.queue.store import State, Store
from funker.protocol.messages import Call

#: Bounds of the interval at which a long poll looks for results. It doubles while there are none.
#: Waking the poll for each member instead would cost a request for each.
MIN_POLL_INTERVAL_S = 0.02
MAX_POLL_INTERVAL_S = 0.5


class GroupResults(SingleJobRequest):
    """Return a group's `size`, and a page of `results`. Waits up to `wait` seconds for one.

    Each result has its `index`. They begin at the index `start`, or else they are those that have
    ended `after` the `ended_at` and `index` of another. `has_ended` says that no more will.
    """

    do = "group_results"
    start: int = Field(default=0, ge=0, le=job_requests.MAX_GROUP_SIZE)
    after: tuple[float, int] | None = None
    wait: float = Field(default=0.0, ge=0, le=job_requests.MAX_LONG_POLL_S)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        group, _ = await jobs.find_group(self.id, call.caller)

        def read(store: Store) -> dict[str, Any]:
            if self.after is None:
                results = groups.results_from(store, group, self.start, time.time())
                return {"results": results, "has_ended": self.start >= group.size}
            has_ended = not groups.has_unfinished(store, group)
            results = groups.results_after(store, group, self.after)
            return {"results": results, "has_ended": has_ended and not results}

        deadline = time.monotonic() + self.wait
        interval_s = MIN_POLL_INTERVAL_S
        while not any((page := await jobs.store_thread.run(read)).values()):
            if (left_s := deadline - time.monotonic()) <= 0:
                break
            await asyncio.sleep(min(interval_s, left_s))
            interval_s = min(2 * interval_s, MAX_POLL_INTERVAL_S)
        return page | {"size": group.size}


class _Status(SingleJobRequest):
    async def handle(self, jobs: JobsContext, call: Call) -> dict[str, Any]:
        _, first = await jobs.find_group(self.id, call.caller)
        return await jobs.store_thread.run(lambda store: groups.describe(store, first, time.time()))


class _Steps(SingleJobRequest):
    async def handle(self, jobs: JobsContext, call: Call) -> object:
        await jobs.find_group(self.id, call.caller)
        return []


class _Cancel(_Status):
    async def handle(self, jobs: JobsContext, call: Call) -> dict[str, Any]:
        group, _ = await jobs.find_group(self.id, call.caller)

        def unfinished(store: Store) -> list[str]:
            # Last ones first, or they would start in place of the cancelled running ones.
            return groups.member_ids(store, group, (State.WAITING, State.RUNNING))[::-1]

        counts = await cancel_requests.cancel_trees(jobs, await jobs.store_thread.run(unfinished))
        return await super().handle(jobs, call) | counts


def for_group(request: JobsRequest) -> JobsRequest | None:
    """Return the request to try instead, if a request's ID is no job's but may be a group's."""
    match request:
        case job_requests.Status(id=id) | job_requests.Inspect(id=id):
            return _Status(id=id)
        case step_requests.Steps(id=id):
            return _Steps(id=id)
        case cancel_requests.Cancel(id=id):
            return _Cancel(id=id)
        case job_requests.Retry(ids=[id]) | job_requests.Rm(ids=[id]):
            return request.model_copy(update={"ids": (), "group": id})
    return None
