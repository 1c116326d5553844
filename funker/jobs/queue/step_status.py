"""Describes a job's steps for people and programs. Pure.

Invariants:
- A step whose function has begun is never `cancelled`, which means that it didn't run.
- A signal is plainly `done` only if the journal says that the handler has got it.
"""

from __future__ import annotations

import json
from typing import Any

from funker.jobs.queue import serialize
from funker.jobs.queue.step_rows import Step
from funker.jobs.queue.store import Job, State

#: The state of a step that has begun, and whose outcome the job didn't wait for.
ABANDONED = "abandoned"
#: The state of a signal that has arrived, and that the handler hasn't got.
UNREAD = "unread"


def describe(job: Job, step: Step) -> dict[str, Any]:
    """Return a step as JSON. It has `may_have_run` if nobody knows whether it took effect."""
    fields: dict[str, Any] = step.to_json() | {"state": state(job, step), "failures": step.failures}
    if fields["state"] != step.state:
        step = step._replace(state=fields["state"], until=None)
    for field in ("begun_at", "until", "ended_at"):
        fields[field] = serialize.format_time(getattr(step, field))
    if step.child:
        fields["child"] = step.child
    if _is_effect_unknown(job, step):
        fields["may_have_run"] = True
    if _is_unconfirmed_signal(step):  # and its state isn't `UNREAD`
        fields["may_be_unread"] = True
    return fields


def state(job: Job, step: Step) -> str:
    """Return the state to show, which also depends on whether the job has ended."""
    if _is_unread(job, step):
        return UNREAD
    is_over = job.state in (State.DONE, State.CANCELLED)
    is_dropped = step.state == State.CANCELLED or (is_over and step.state == State.WAITING)
    if step.state == State.RUNNING:
        return ABANDONED if is_over else step.state
    if not is_dropped or step.kind == "child":  # a child job outlives its parent
        return step.state
    if step.kind == "step" and step.until is None:  # it was cancelled while it ran
        return ABANDONED
    return State.DEAD if step.failures else State.CANCELLED


def _is_unconfirmed_signal(step: Step) -> bool:
    """Whether a signal has arrived, and the journal doesn't say that the handler has got it."""
    is_signal = step.state == State.DONE and step.kind in ("", "wait")
    return is_signal and (step.is_cancelled or not step.sequence)


def _is_unread(job: Job, step: Step) -> bool:
    if not _is_unconfirmed_signal(step):
        return False
    if not step.kind or step.is_cancelled or step.option("reports_reading", default=False):
        return True
    # Every runtime with a journal reports what it has read before it suspends the job.
    return job.is_paused and job.state != State.RUNNING and step.begun_after is not None


def _is_effect_unknown(job: Job, step: Step) -> bool:
    failure = json.loads(step.error) if step.error else {}
    if step.state == State.DONE or failure.get("has_run"):
        return False
    if step.state == State.RUNNING:
        return job.state != State.RUNNING
    return step.state == ABANDONED or bool(failure.get("timed_out") or failure.get("is_lost"))
