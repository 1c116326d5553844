"""Fetches the status from the router and the job service, as `funker ls` does."""

from __future__ import annotations

import contextlib

from funker.admin import dashboard_api
from funker.client.transport.base import BlockingTransport
from funker.notifications.problems import Status, is_current
from funker.protocol.conditions import Condition
from funker.protocol.errors import FunkerError
from funker.protocol.status import RouterStatus

#: Timeout for each request to the job service.
JOB_SERVICE_TIMEOUT_S = 5.0


def query_status(router: BlockingTransport) -> Status:
    """Return the responses of all components that respond."""
    try:
        status = Status(router_status := RouterStatus.from_json(router.query("status")))
    except FunkerError as error:
        return Status(None, router_error=error.message)
    if not is_current(router_status.jobs_age_s):
        return status
    with contextlib.suppress(FunkerError):
        jobs = dashboard_api.failed_jobs()
        outcome = router.run(jobs.call(deadline=JOB_SERVICE_TIMEOUT_S))
        status = status._replace(failed_jobs=jobs.result(outcome))

        overview = dashboard_api.functions(bypass_cache=False)
        outcome = router.run(overview.call(deadline=JOB_SERVICE_TIMEOUT_S))
        conditions = {
            function["name"]: [*map(Condition.from_json, function["troubles"])]
            for function in overview.result(outcome)["functions"]
        }
        status = status._replace(conditions=conditions)
    return status
