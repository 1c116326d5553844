"""Describes a job's steps for people and programs. Pure.

Invariant: a step whose function has begun is never `cancelled`, which means that it didn't run.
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
    fields = step.to_json() | {"state": state(job, step), "failures": step.failures}
    if fields["state"] != step.state:
        step = step._replace(state=fields["state"], until=None)
    for field in ("begun_at", "until", "ended_at"):
        fields[field] = serialize.format_time(getattr(step, field))
    if step.child:
        fields["child"] = step.child
    if _is_effect_unknown(job, step):
        fields["may_have_run"] = True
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


def _is_unread(job: Job, step: Step) -> bool:
    if step.state != State.DONE or step.kind not in ("", "wait"):
        return False
    # A call that ends its job doesn't report what it has read, but one that suspends it does.
    is_unseen = job.is_paused and job.state != State.RUNNING and not step.sequence
    return not step.kind or step.is_cancelled or (is_unseen and step.begun_after is not None)


def _is_effect_unknown(job: Job, step: Step) -> bool:
    failure = json.loads(step.error) if step.error else {}
    if step.state == State.DONE or failure.get("has_run"):
        return False
    if step.state == State.RUNNING:
        return job.state != State.RUNNING
    return step.state == ABANDONED or bool(failure.get("timed_out") or failure.get("is_lost"))
