"""The context of the call that a handler is serving, which is propagated to its outgoing calls.

A handler gets the call's ID in the variable FUNKER_CALL_ID, and its trace context in TRACEPARENT.
"""

from __future__ import annotations

import os
import re
import sys
import time
from _thread import get_ident
from collections.abc import Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from funker.client.early_effects import EarlyEffects
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from asyncio import Task


class RunningCall(NamedTuple):
    id: str = ""
    #: A W3C Trace Context `traceparent`.
    traceparent: str = ""


#: The current call, in a process that serves several concurrently. None if it serves only one.
current_call: ContextVar[RunningCall | None] = ContextVar("funker_running_call", default=None)
#: The name of the workflow's step that is running in this context.
current_step: ContextVar[str] = ContextVar("funker_step", default="")

_is_id = re.compile(r"[0-9a-f]{32}").fullmatch


def traceparent() -> str:
    """Return OpenTelemetry's current span, else the running call's trace context, else "".

    Doesn't import OpenTelemetry: a program that has a span has already imported it.
    """
    if (trace := sys.modules.get("opentelemetry.trace")) is not None:
        context = trace.get_current_span().get_span_context()
        if context.is_valid:
            return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"
    running = current_call.get()
    return os.environ.get("TRACEPARENT", "") if running is None else running.traceparent


def parent() -> str | None:
    """Return the ID of the running call, or None if this process isn't serving one."""
    running = current_call.get()
    id = os.environ.get("FUNKER_CALL_ID", "") if running is None else running.id
    return id if _is_id(id) else None


class RunningJob:
    """The running call of a job. `run` is its `funker_runtime.workflow.run.Run`, if it has one."""

    def __init__(self, call: Mapping[str, Any]) -> None:
        self.call = call
        self.started_at = time.monotonic()
        self.pid = os.getpid()
        #: The handler's thread, and its task if it is async.
        self.thread_id = get_ident()
        self.task: Task[Any] | None = None
        #: The IDs of the threads that existed before the call.
        self.earlier_threads = frozenset(sys._current_frames())
        self.run: Any = None
        self.early_effects = EarlyEffects()
        #: Set once the job is suspended: the steps that it waits for, one per line. Never reset.
        self.suspended_on: str | None = None
        #: Set if the job can't continue, whatever the handler does.
        self.error: FunkerError | None = None

    @property
    def is_stopped(self) -> bool:
        return self.suspended_on is not None or self.error is not None


#: Has the key "alone", with the current job, if this process serves one call at a time. Has the key
#: "several" if it serves calls concurrently. The job is then in the context variable below.
_jobs: dict[str, RunningJob | None] = {}
current_job: ContextVar[RunningJob | None] = ContextVar("funker_running_job", default=None)


def begin(call: Mapping[str, Any]) -> RunningJob | None:
    """Record the job that a starting call belongs to, and return it. None for an ordinary call."""
    if "job" not in call and not _jobs:
        return None
    running_job = RunningJob(call) if "job" in call else None
    if current_call.get() is None:
        _jobs["alone"] = running_job
        os.environ["FUNKER_JOB_ID"] = call.get("job", "")
    else:
        _jobs["several"] = None
    current_job.set(running_job)
    return running_job


def job() -> RunningJob | None:
    """Return the running call's job, or None. Raises `FunkerError` if the call is unknown."""
    if "several" not in _jobs:
        return _jobs.get("alone")
    if current_call.get() is None:
        raise FunkerError(
            "this thread has no call context, and the process runs several calls. Start the thread "
            "with `contextvars.copy_context().run`, or deploy with `--isolation process`"
        )
    return current_job.get()
