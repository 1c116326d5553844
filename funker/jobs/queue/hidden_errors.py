"""Hides the text of errors in the status, result and callback of anonymous clients' jobs."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.queue import retries
from funker.jobs.queue.store import Job, Transition
from funker.protocol.errors import CallError
from funker.protocol.hidden_errors import hidden, hides_errors
from funker.protocol.key_permissions import ANONYMOUS_OWNER
from funker.protocol.messages import Error


async def must_hide(router: LoopTransport, function: str, caller: str) -> bool:
    """Whether the function's errors are hidden from this caller."""
    if caller != ANONYMOUS_OWNER:
        return False
    try:
        return hides_errors(await router.query("function", function=function))
    except CallError:
        return True


def hide_in_job(job: Job) -> Job:
    return job._replace(error=json.dumps(_hide(json.loads(job.error), job))) if job.error else job


def hide_in_transition(ended: Transition, job: Job) -> Transition:
    return ended._replace(error=_hide(ended.error, job)) if ended.error else ended


def _hide(fields: Mapping[str, Any], job: Job) -> dict[str, Any]:
    error = hidden(Error(**fields), function=job.function, call_id=retries.call_id(job))
    return {name: value for name, value in error.__dict__.items() if value}
