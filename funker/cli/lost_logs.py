"""Restores the log lines of failed calls from the call history.

Docker deletes a container's log with the container, which usually serves only one call.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from funker.cli import call_history
from funker.cli.session import Session
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.models import LogLine

#: Tolerated clock skew between a node and the controller, in seconds.
MAX_CLOCK_SKEW_S = 60.0
#: How many of a function's latest failed calls are considered.
MAX_FAILED_CALLS = 100


def of_failed_calls(
    session: Session, name: str, router: str | None, since: float | None
) -> list[LogLine]:
    """Return the lines of the failed calls that a function's log no longer has, oldest first."""
    try:
        with call_history.open_history(session, name, router) as history:
            failed = history.calls(failed=True, since=since or 0.0, limit=MAX_FAILED_CALLS)
    except FunkerError:  # the log is still there without a controller
        return []
    missing = {record.id: record for record in reversed(failed) if record.frames or record.output}
    if missing:
        for line in session.backend().logs(name, since=min(map(log_start, missing.values()))):
            missing.pop(line.call or "", None)
    return [line for record in missing.values() for line in lines_of(record, with_error=True)]


def log_start(record: CallRecord) -> float:
    """Return a time before which the log has no line of this finished call."""
    return (record.at or 0.0) - record.took_ms / 1000 - MAX_CLOCK_SKEW_S


def lines_of(record: CallRecord, *, with_error: bool = False) -> Iterator[LogLine]:
    """Yield the end of a call's output and its stack's frames, which its record has."""
    from funker.backends.models import LogLine
    from funker.spec.parse.values import rfc3339, utc_datetime

    time = rfc3339(utc_datetime(record.at), "milliseconds") if record.at else ""
    line = LogLine(
        text="", stream="stdout", replica=record.replica or "", time=time, call=record.id
    )
    for text in (record.output or "").splitlines():
        yield replace(line, text=text)
    for part in (record.frames, record.message if with_error else None):
        for text in (part or "").splitlines():
            yield replace(line, text=text, stream="stderr")
