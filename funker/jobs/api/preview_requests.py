"""The request of `funker.jobs` with which the reconciler claims the name of a preview function."""

from __future__ import annotations

import time

from funker.jobs.api.context import JobsContext, JobsRequest
from funker.jobs.db import preview_names
from funker.protocol.errors import Unauthorized
from funker.protocol.messages import Call


class ClaimPreviewName(JobsRequest):
    """Assign a `name` to the previews of a `project` if it `is_free`.

    It isn't while jobs or running calls of another function or key remain under that name.
    """

    do = "claim_preview_name"
    name: str
    project: str

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        if not await jobs.can_access_all(call.caller):
            raise Unauthorized(f"{call.caller} may not read the jobs of {self.name}")
        status = await jobs.triggers.refresh_preview_names()  # the owner may have just changed
        run, name, project = jobs.store_thread.run, self.name, self.project
        if await run(lambda store: preview_names.project_of(store, name)) == project:
            return {"is_free": True}
        # A removed function that is still serving calls may yet submit jobs.
        if (function := status.functions.get(name)) and (function.inflight or function.replicas):
            return {"is_free": False}
        if await run(lambda store: preview_names.has_foreign_jobs(store, name, project)):
            return {"is_free": False}
        # A first deploy that fails can leave jobs before any status has the function.
        await run(lambda store: preview_names.claim(store, name, project, time.time()))
        return {"is_free": True}
