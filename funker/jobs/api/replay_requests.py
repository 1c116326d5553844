"""The `funker.jobs` requests for the replay check of a deploy. They change no job."""

from __future__ import annotations

import time
from base64 import b64encode
from functools import partial
from typing import Any

from pydantic import Field

from funker.jobs.api.context import JobsContext, JobsRequest
from funker.jobs.db import images
from funker.jobs.queue import patches, waiting_places
from funker.jobs.queue.children import result_sizes
from funker.jobs.queue.store import FINAL, Store
from funker.jobs.queue.waiting_places import Workflow
from funker.protocol.errors import FunkerError, Unauthorized
from funker.protocol.messages import Call

#: Limit on the time for reading the jobs' steps.
_SCAN_LIMIT_S = 2.0
#: Limit on the time of one query, because the store runs one at a time.
_BATCH_LIMIT_S = 0.02
#: Limit on the results of a job that is replayed, because they are sent in one message.
_MAX_RESULT_BYTES = 8 * 1024 * 1024


class _FunctionRequest(JobsRequest):
    """A request that only the function, its canary, or a key with access to all jobs, may make."""

    function: str = Field(min_length=1)

    async def authorize(self, jobs: JobsContext, call: Call) -> None:
        is_own = self.function in (call.caller, await jobs.owner(call.caller))
        if not is_own and not await jobs.can_access_all(call.caller):
            raise Unauthorized(f"{call.caller} may not read the jobs of {self.function}")


class WaitingPlaces(_FunctionRequest):
    """List the `places` of a function's unfinished workflows, and the number of these `jobs`.

    If there are too many, the places have only the oldest, and `is_complete` is false.
    """

    do = "waiting_places"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        await self.authorize(jobs, call)
        # A deploy follows, which may replace an image that `db.images` hasn't recorded yet.
        await jobs.triggers.refresh_status()
        unfinished = await jobs.store_thread.run(
            lambda store: waiting_places.workflows(store, self.function)
        )
        outlined: list[Workflow] = []
        deadline = time.monotonic() + _SCAN_LIMIT_S
        while (remaining := unfinished[len(outlined) :]) and time.monotonic() < deadline:
            outlined += await jobs.store_thread.run(partial(_outline_some, remaining))
        if (total := len(unfinished)) >= waiting_places.MAX_JOBS:
            total = await jobs.store_thread.run(
                lambda store: waiting_places.count(store, self.function)
            )
        return {
            "places": [place._asdict() for place in waiting_places.places(outlined)],
            "is_complete": len(outlined) >= total,
            "jobs": total,
        }


def _outline_some(unfinished: list[Workflow], store: Store) -> list[Workflow]:
    outlined = []
    deadline = time.monotonic() + _BATCH_LIMIT_S
    for job in unfinished:
        outlined.append(waiting_places.with_outline(store, job))
        if time.monotonic() >= deadline:
            break
    return outlined


class FrozenJob(_FunctionRequest):
    """Return the input and the journal of a function's job, or null if it has ended."""

    do = "frozen_job"
    id: str
    #: The image that will replay the job.
    image: str

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        await self.authorize(jobs, call)
        # A canary replays the jobs of its function.
        request = self.model_copy(update={"function": await jobs.owner(self.function)})
        return await jobs.store_thread.run(request._read)

    def _read(self, store: Store) -> dict[str, Any] | None:
        job = store.get(self.id)
        if job is None or job.function != self.function or job.state in FINAL:
            return None
        child_bytes = result_sizes.total(store, job.id, of_children=True)
        if child_bytes + result_sizes.total(store, job.id) > _MAX_RESULT_BYTES:
            raise FunkerError(f"its results exceed {_MAX_RESULT_BYTES >> 20} MiB")
        return {
            "body": b64encode(job.body).decode(),
            "content_type": job.content_type,
            "http": job.http,
            "caller": job.caller,
            "scheduled_at": job.scheduled_at,
            "is_new_code": not images.has_served(
                store, job.function, self.image, before=job.started_at or 0.0
            ),
            "steps": waiting_places.frozen_journal(store, job.id, time.time()),
            **patches.check_fields(store, job, self.image),
        }
