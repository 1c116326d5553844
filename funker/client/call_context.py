"""The running call, as the calls that its function makes need to know it.

The function finds the call's id in the variable FUNKER_CALL_ID, and the trace in TRACEPARENT.
"""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, NamedTuple

from funker.protocol.errors import FunkerError


class RunningCall(NamedTuple):
    id: str = ""
    #: A `traceparent` of the W3C's Trace Context.
    traceparent: str = ""


#: The call in this context, if the process runs several calls. None: it runs one.
of_context: ContextVar[RunningCall | None] = ContextVar("funker_running_call", default=None)

_is_id = re.compile(r"[0-9a-f]{32}").fullmatch


def traceparent() -> str:
    """Return OpenTelemetry's current span, else the trace of the running call. Empty: none.

    Imports nothing: a program with a span has already imported OpenTelemetry.
    """
    if (trace := sys.modules.get("opentelemetry.trace")) is not None:
        context = trace.get_current_span().get_span_context()
        if context.is_valid:
            return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"
    running = of_context.get()
    return os.environ.get("TRACEPARENT", "") if running is None else running.traceparent


def parent() -> str | None:
    """Return the id of the running call. None: this process runs no call."""
    running = of_context.get()
    id = os.environ.get("FUNKER_CALL_ID", "") if running is None else running.id
    return id if _is_id(id) else None


class RunningJob:
    """The call of a job. `run` is for `durable_steps`."""

    def __init__(self, call: Mapping[str, Any]) -> None:
        self.call = call
        self.began = time.monotonic()
        self.run: object = None
        #: Once the job is suspended: a line for each step that it waits for. Never reset.
        self.suspended_on: str | None = None


#: The job of a process with one call at a time, and of a context in a process with several.
_jobs: dict[str, RunningJob | None] = {}
_job_of_context: ContextVar[RunningJob | None] = ContextVar("funker_running_job", default=None)


def begin(call: Mapping[str, Any]) -> RunningJob | None:
    """Note whether the call that begins belongs to a job, and return that job."""
    if "job" not in call and not _jobs:
        return None
    found = RunningJob(call) if "job" in call else None
    if of_context.get() is None:
        _jobs["alone"], os.environ["FUNKER_JOB_ID"] = found, call.get("job", "")
    else:
        _jobs["several"] = None
        _job_of_context.set(found)
    return found


def job() -> RunningJob | None:
    """Return the running call's job, if any. Raises `FunkerError` if nothing tells."""
    if "several" not in _jobs:
        return _jobs.get("alone")
    if of_context.get() is None:
        raise FunkerError(
            "this thread doesn't know its call, because the process runs several. Start it with "
            "`contextvars.copy_context().run`, or deploy with `--isolation process`"
        )
    return _job_of_context.get()
