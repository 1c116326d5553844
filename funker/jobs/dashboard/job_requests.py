"""The `funker.page` requests for metrics and notifications: failed jobs, and calls by ticket."""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable

from funker.admin.dashboard_api import FailedJobCounts, FailureCount, TicketCallCounts
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.protocol.errors import RouterUnavailable
from funker.protocol.key_permissions import JOBS
from funker.protocol.status import RouterStatus


class FailedJobs(DashboardRequest):
    """Count the failed jobs of each function. Fails if the store does, and is never stale."""

    do = "failed_jobs"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> FailedJobCounts:
        status = RouterStatus.from_json(await context.router.query("status"))
        if not status.has_catalogue:
            raise RouterUnavailable("the router has no list of functions yet", hint="Try again.")
        created = {
            name: function.created or 0.0
            for name, function in status.functions.items()
            if function.wanted is not None and viewer.can_see(name)
        }
        return await context.store_thread.run(
            lambda store: FailedJobCounts(
                failed=_count(store.latest_failures(created, unauthorized=False), created),
                unauthorized=_count(store.latest_failures(created, unauthorized=True), created),
            )
        )


class TicketCalls(DashboardRequest):
    """Count the calls of `funker.jobs` that this process has served without the router."""

    do = "ticket_calls"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> TicketCallCounts:
        outcomes = dict(context.ticket_outcomes) if viewer.can_see(JOBS) else {}
        return TicketCallCounts(replica=socket.gethostname(), outcomes=outcomes)


def _count(
    failures: Iterable[tuple[str, float]], functions: Collection[str]
) -> dict[str, FailureCount]:
    counts: dict[str, FailureCount] = {}
    for function, ended_at in failures:
        if function in functions:
            entry = counts.setdefault(function, FailureCount(count=0, last_at=0.0))
            entry["count"] += 1
            entry["last_at"] = max(entry["last_at"], ended_at)
    return counts
