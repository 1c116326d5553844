"""The `funker.page` requests for metrics and notifications: jobs, and calls by ticket."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Set

from funker.admin.dashboard_api import FailedJob, FailedJobCounts, FailureCount, TicketCallCounts
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.jobs.queue import serialize
from funker.jobs.queue.store import SCAN_BATCH_SIZE, Store
from funker.protocol.errors import QueueFull, RouterUnavailable
from funker.protocol.key_permissions import FLEET, JOBS, METRICS
from funker.protocol.status import RouterStatus

#: Errors of jobs are truncated to this length.
_MAX_ERROR_CHARS = 500


class FailedJobs(DashboardRequest):
    """Count the failed jobs of each function. Fails if the store does, and is never stale."""

    do = "failed_jobs"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> FailedJobCounts:
        status = RouterStatus.from_json(await context.router.query("status"))
        if not status.has_catalogue:
            raise RouterUnavailable("the router has no list of functions yet", hint="Try again.")
        names = {
            name
            for name, function in status.functions.items()
            if function.wanted is not None and viewer.can_count(name)
        }
        may_see_jobs = viewer.can_see(JOBS) and viewer.can_see(FLEET)
        return await context.store_thread.run(
            lambda store: count_failed_jobs(store, names, with_latest=may_see_jobs)
        )


class CountWaitingJobs(DashboardRequest):
    """Count the waiting jobs of each function that has any. Fails if the store does."""

    do = "waiting_jobs"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        if (counts := await context.overview.waiting_jobs.read()) is None:
            raise QueueFull("the job store is not responding", hint="Try again.")
        return {name: jobs.to_json() for name, jobs in counts.items() if viewer.can_count(name)}


class TicketCalls(DashboardRequest):
    """Count the calls of `funker.jobs` that this process has served without the router."""

    do = "ticket_calls"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> TicketCallCounts:
        may_count = viewer.can_see(JOBS) or viewer.can_see(METRICS)
        outcomes = dict(context.ticket_outcomes) if may_count else {}
        return TicketCallCounts(replica=socket.gethostname(), outcomes=outcomes)


def count_failed_jobs(store: Store, functions: Set[str], *, with_latest: bool) -> FailedJobCounts:
    """Count the failed jobs of these functions, even if they were removed and deployed again."""

    def counts(failures: list[tuple[str, float]], *, unauthorized: bool) -> dict[str, FailureCount]:
        by_function = _count(failures, functions)
        for function, entry in by_function.items() if with_latest else ():
            if job := store.failed_at(function, entry["last_at"], unauthorized=unauthorized):
                (group,) = serialize.failures([job])
                entry["latest"] = FailedJob(id=job.id, error=group["error"][:_MAX_ERROR_CHARS])
        return by_function

    failed = store.latest_failures(unauthorized=False)
    result = FailedJobCounts(
        failed=counts(failed, unauthorized=False),
        unauthorized=counts(store.latest_failures(unauthorized=True), unauthorized=True),
    )
    if len(failed) >= SCAN_BATCH_SIZE:
        result["is_partial"] = True
    return result


def _count(failures: Iterable[tuple[str, float]], functions: Set[str]) -> dict[str, FailureCount]:
    counts: dict[str, FailureCount] = {}
    for function, ended_at in failures:
        if function in functions:
            entry = counts.setdefault(function, FailureCount(count=0, last_at=0.0))
            entry["count"] += 1
            entry["last_at"] = max(entry["last_at"], ended_at)
    return counts
