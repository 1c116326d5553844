"""Finds the options of a new job that are capped or ignored. The job runs nevertheless. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator

from funker.jobs.queue.store import NewJob

#: Two submissions' times count as equal if they differ by less than this.
SAME_TIME_S = 1.0
#: The public name of each option that is stored as it is given, by its field of `NewJob`.
_STORED_OPTIONS = {
    "priority": "priority",
    "callback": "callback",
    "retries": "retries",
    "timeout": "timeout",
    "idempotent": "idempotent",
    "share": "concurrency_key",
    "at_once": "concurrency_limit",
    "debounce": "debounce",
}


def of_timeout(job: NewJob, function_timeout_s: float | None) -> Iterator[str]:
    """`function_timeout_s` is the function's own timeout, if it is known."""
    if job.timeout == 0:
        yield "a timeout of 0 doesn't turn the timeout off. Leave it out, or set a longer one"
    elif job.timeout and function_timeout_s and job.timeout > function_timeout_s:
        yield (
            f"the timeout of {job.timeout:g} s is capped at the {function_timeout_s:g} s of "
            f"{job.function}. Raise that with `funker deploy --timeout`"
        )


def of_duplicate(job: NewJob, now: float, first: NewJob, created_at: float) -> Iterator[str]:
    """Compare a job with the `first` one with its idempotency key (see `Store.options`)."""
    ignored = [
        option
        for field, option in _STORED_OPTIONS.items()
        if getattr(job, field) != getattr(first, field)
        and getattr(job, field)
        and (field != "at_once" or job.share)
    ]

    def differs(at: float, first_at: float) -> bool:
        """A time may have been given as such, or as a duration from the submission."""
        return min(abs(at - first_at), abs((at - now) - (first_at - created_at))) >= SAME_TIME_S

    if job.due_at > now and first.due_at and differs(job.due_at, first.due_at):
        ignored.append("start time")
    if job.expires_at is not None and differs(job.expires_at, first.expires_at or math.inf):
        ignored.append("deadline")
    if ignored:
        yield (
            "a job with this idempotency key exists, and keeps its own options. Ignored: "
            + ", ".join(ignored)
        )
