"""Serves `funker.jobs`, the built-in function that submits and manages jobs.

    funker.call("funker.jobs", do="submit", function="add", value={"x": 1})

Each request is a class in one of the `*_requests` modules, with its parameters as fields. Callers
can see and modify only their own jobs. The controller, the command line, and keys that may call
`funker.fleet` have access to all jobs.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from funker.jobs.api import (
    cancel_requests,
    group_requests,
    history_requests,
    job_requests,
    preview_requests,
    replay_requests,
    step_requests,
)
from funker.jobs.api.context import JobsContext, JobsRequest, NoSuchJob
from funker.protocol.messages import Call
from funker.service.builtin_request import read_request

#: The request classes by operation name (the request's `do` field).
REQUESTS: Mapping[str, type[JobsRequest]] = {
    request_class.do: request_class
    for request_class in (
        job_requests.Submit,
        job_requests.SubmitMany,
        job_requests.Ls,
        job_requests.Status,
        job_requests.Inspect,
        job_requests.Result,
        cancel_requests.Cancel,
        cancel_requests.CancelAll,
        cancel_requests.CancelWaiting,
        job_requests.Retry,
        job_requests.Transfer,
        job_requests.Dependents,
        job_requests.Rm,
        job_requests.Publish,
        job_requests.Schedules,
        job_requests.Count,
        job_requests.Failures,
        group_requests.GroupResults,
        history_requests.Calls,
        history_requests.Tree,
        history_requests.Replay,
        preview_requests.ClaimPreviewName,
        replay_requests.WaitingPlaces,
        replay_requests.FrozenJob,
        step_requests.Begin,
        step_requests.Journal,
        step_requests.Fail,
        step_requests.Progress,
        step_requests.Answer,
        step_requests.Record,
        step_requests.Steps,
    )
}
#: These require admission themselves, because they know how often they run each function.
_COUNTED_REQUESTS = (job_requests.Submit, job_requests.Retry)
#: A key with access to all jobs gets these from any address, as the dashboard needs.
_LISTS = (
    job_requests.Ls,
    job_requests.Count,
    job_requests.Failures,
    job_requests.Schedules,
    history_requests.Calls,
)


async def handle(jobs: JobsContext, call: Call) -> object:
    """Handle a call of `funker.jobs`. Raises `FunkerError`."""
    request_class, fields = read_request(call, REQUESTS)
    request = request_class(**fields)
    jobs = jobs.for_call(call)
    if jobs.admission is not None and not isinstance(request, _COUNTED_REQUESTS):
        names = [getattr(request, "function", ""), *getattr(request, "functions", ())]
        if not (isinstance(request, _LISTS) and await jobs.can_access_all(call.caller)):
            await jobs.admission.require(dict.fromkeys(filter(None, names), 0))
    try:
        return await request.handle(jobs, call)
    except NoSuchJob:
        if (for_group := group_requests.for_group(request)) is not None:
            with contextlib.suppress(NoSuchJob):
                return await for_group.handle(jobs, call)
        raise
