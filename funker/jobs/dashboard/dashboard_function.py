"""Serves `funker.page`, the built-in function that reports the status of functions.

    funker.call("funker.page", do="functions")

The dashboard and `funker ls` both use it, so they always agree. Any key may call it, and sees only
the functions that it may call. Versions, settings, payload samples and the calls of other keys
require permission to call `funker.fleet`.
"""

from __future__ import annotations

from collections.abc import Mapping

from funker.jobs.api.responses import accepts_gzip, dashboard_response, json_response
from funker.jobs.dashboard.call_requests import Calls, NoSuchCall, OneCall
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.jobs.dashboard.job_requests import CountWaitingJobs, FailedJobs, TicketCalls
from funker.jobs.dashboard.sign_in import Invite, InviteToApp
from funker.jobs.dashboard.status_requests import Function, Functions, Me, Tools
from funker.protocol.messages import Call, Result
from funker.service.builtin_request import read_request

#: The request classes by operation name (the request's `do` field).
REQUESTS: Mapping[str, type[DashboardRequest]] = {
    request_class.do: request_class
    for request_class in (
        Me,
        Tools,
        Invite,
        InviteToApp,
        Functions,
        Function,
        Calls,
        OneCall,
        FailedJobs,
        CountWaitingJobs,
        TicketCalls,
    )
}


async def handle(context: DashboardContext, call: Call) -> object:
    """Handle a call of `funker.page`. Raises `FunkerError`."""
    request_class, fields = read_request(call, REQUESTS)
    grants = await context.history.grants(call.caller)
    hidden = await context.hidden_from(call, grants)
    viewer = Viewer(call.caller, tuple(grants), accepts_gzip(call), hidden)
    try:
        result = await request_class(**fields).handle(context, viewer)
    except NoSuchCall as error:
        if call.http is None:
            raise
        error_fields = {"error": "not_found", "message": error.message, "hint": error.hint}
        return json_response(404, error_fields)
    return (
        result if isinstance(result, Result) else dashboard_response(result, compress=viewer.gzip)
    )
