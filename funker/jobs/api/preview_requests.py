"""The request of `funker.jobs` with which the reconciler claims the name of a preview function."""

from __future__ import annotations

import time

from funker.jobs.api.context import JobsContext, JobsRequest
from funker.jobs.db import preview_names
from funker.jobs.queue.store import Store
from funker.protocol.errors import Unauthorized
from funker.protocol.messages import Call


class ClaimPreviewName(JobsRequest):
    """Assign a `name` to the previews of a `project` if it `is_free`.

    It isn't while jobs or recorded calls of another function or key remain under that name.
    """

    do = "claim_preview_name"
    name: str
    project: str

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        if not await jobs.can_access_all(call.caller):
            raise Unauthorized(f"{call.caller} may not read the jobs of {self.name}")
        await jobs.triggers.refresh_preview_names()  # the name may have just changed its owner

        def read(store: Store) -> tuple[bool, bool]:
            removed_at = preview_names.removal_time(store, self.name, self.project)
            has_jobs = preview_names.has_foreign_jobs(store, self.name, self.project, removed_at)
            return removed_at is not None, has_jobs

        is_own, has_foreign_jobs = await jobs.store_thread.run(read)
        has_foreign_calls = not is_own and await jobs.history.has_served(self.name)
        is_free = not has_foreign_jobs and not has_foreign_calls
        if is_free and not is_own:
            # A first deploy that fails can leave jobs and calls before any status has the function.
            await jobs.store_thread.run(
                lambda store: preview_names.claim(store, self.name, self.project, time.time())
            )
        return {"is_free": is_free}
