"""The `funker.jobs` requests that read the call history."""

from __future__ import annotations

import asyncio
import json
import time
from base64 import b64encode
from collections.abc import Sequence

from pydantic import (
    Field,
)

from funker.jobs.api.context import JobsContext, JobsRequest, SingleJobRequest
from funker.jobs.history.records import HistoryQuery
from funker.jobs.queue import retries as job_retries
from funker.jobs.queue.store import Job
from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Call
from funker.spec.parse.values import SpecError

#: How many of a job's latest attempts to search for a call that ran.
MAX_SEARCHED_ATTEMPTS = 20
#: Maximum expected delay between the end of a call and its record appearing in the history.
MAX_RECORD_DELAY_S = 5.0


class Calls(JobsRequest):
    """List the finished calls that the caller may read, newest first.

    `id` is a prefix of call IDs, and `since` a Unix time. `after` is the pagination cursor: the ID
    of the last call on the previous page. `slowest` sorts by duration instead.

    The result's `gaps` reports missing records: `dropped` calls before the time `at`, or, if
    `dropped` is 0, an unknown number after `at` because a router was killed.
    """

    do = "calls"
    function: str = ""
    id: str = Field(default="", pattern="^[0-9a-f]{0,32}$")
    since: float = 0.0
    failed: bool = False
    after: str = Field(default="", pattern="^([0-9a-f]{32})?$")
    slowest: bool = False
    limit: int = Field(default=20, ge=1, le=1000)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        query = HistoryQuery(**self.model_dump(exclude={"function"}))
        grants = await jobs.history.grants(call.caller)
        page = await jobs.history.find(
            query, function=self.function, caller=call.caller, grants=grants
        )
        shown = await jobs.admitting((each["function"] for each in page["calls"]), call.caller)
        return page | {"calls": [each for each in page["calls"] if each["function"] in shown]}


class Tree(JobsRequest):
    """List the call tree that contains a call: its root, and all of the root's descendants.

    A call's `parent` is the call whose handler made it.
    """

    do = "tree"
    id: str = Field(pattern="^[0-9a-f]{32}$")

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        grants = await jobs.history.grants(call.caller)
        records = await jobs.history.tree(self.id, caller=call.caller, grants=grants)
        shown = await jobs.admitting((record.function for record in records), call.caller)
        return [record.to_json() for record in records if record.function in shown]


class Replay(SingleJobRequest):
    """Return everything needed to replay a job's call. `id` is a job ID or a call ID.

    The result's `image` is the image that ran the job's last call, or empty if unknown.
    """

    do = "replay"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        grants = await jobs.history.grants(call.caller)
        record = await jobs.history.find_one(self.id, caller=call.caller, grants=grants)
        job_id = self.id if record is None else (record.source or "").partition(":")[2]
        if not job_id:
            raise SpecError(
                "id",
                f"{self.id} is not the call of a job",
                hint="Only the input of jobs is stored.",
            )
        job = await jobs.find(job_id, call.caller)
        if record is None or not record.image:
            # The router delivers the call record shortly after the job has its result.
            expected_by = (job.ended_at or job.started_at or 0) + MAX_RECORD_DELAY_S
            while (
                not (last := await self._last_executed_call(jobs, job, call.caller, grants))
                and time.time() < expected_by
            ):
                await asyncio.sleep(0.2)
            record = last or record
        return {
            "id": job.id,
            "function": job.function if record is None else record.function,
            "image": "" if record is None else record.image or "",
            "body": b64encode(job.body).decode(),
            "content_type": job.content_type,
            "http": json.loads(job.http) if job.http else None,
        }

    async def _last_executed_call(
        self, jobs: JobsContext, job: Job, caller: str, grants: Sequence[str]
    ) -> CallRecord | None:
        """Return the record of the job's last call that ran. The current one may be queued."""
        for attempt in range(job.attempt, max(job.attempt - MAX_SEARCHED_ATTEMPTS, 0), -1):
            id = job_retries.call_id(job._replace(attempt=attempt))
            record = await jobs.history.find_one(id, caller=caller, grants=grants)
            if record is not None and record.image:
                return record
        return None
