"""The record of one call, and its JSON form. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

#: The outcome of a call whose function responded with an HTTP status of 500 or above.
SERVER_ERROR = "server_error"
#: The error code of a job or a command whose function responded with a status from 400 to 499.
CLIENT_ERROR = "client_error"
#: Recorded paths are truncated to this length.
MAX_PATH_CHARS = 200
#: A record keeps this many frames from each end of a longer stack, and this much of each frame.
_FRAMES_PER_END = 15
_MAX_FRAME_CHARS = 300
#: Python's frame with its line of source code, also in an exception group, or JavaScript's.
_FRAME = r'(?m)^([ |]+)File ".+", line \d+.*(?:\n\1  [^ ^~].*)?|^ +at .+:\d+\)?$'


def outcome_of_status(status: int) -> tuple[str, str]:
    """Return the outcome and the error message of a call that responded with this status."""
    return (SERVER_ERROR, f"responded with status {status}") if status >= 500 else ("ok", "")


def stack_frames(traceback: str) -> str | None:
    """Return a traceback without the texts of its exceptions, which may hold users' data."""
    frames = [match[0][:_MAX_FRAME_CHARS] for match in re.finditer(_FRAME, traceback)]
    if len(frames) > 2 * _FRAMES_PER_END:
        frames[_FRAMES_PER_END:-_FRAMES_PER_END] = ["  …"]
    return "\n".join(frames) or None


class CallRecord(NamedTuple):
    """The record of one call. For an unfinished call, `outcome` is its current phase."""

    id: str
    function: str
    #: "ok", `SERVER_ERROR`, an error code, or a phase.
    outcome: str
    #: The replica that produced the outcome. Empty if the router did.
    replica: str | None = None
    #: When the call finished, as a Unix timestamp.
    at: float | None = None
    #: Time spent in the queue.
    queue_ms: int | None = None
    #: Time from dispatch to ACCEPT.
    start_ms: int | None = None
    #: Time from ACCEPT to the outcome.
    run_ms: int | None = None
    attempt: int | None = None
    #: The error message.
    message: str | None = None
    #: The tail of the call's output.
    output: str | None = None
    #: The name of the caller's key.
    caller: str | None = None
    #: What triggered the call: `call`, `http`, or a job's kind and id, such as `schedule:4f0b…`.
    source: str | None = None
    #: The replica's version: a digest, an ID or a hash.
    image: str | None = None
    #: Size of the request body in bytes.
    body_size: int | None = None
    #: Size of the result in bytes.
    answer_size: int | None = None
    #: CPU time of the process, in microseconds.
    cpu_us: int | None = None
    #: Peak memory of the process, in bytes.
    memory: int | None = None
    #: Exit status of the process, if it died.
    exit: int | None = None
    #: The id of the call whose handler made this call.
    parent: str | None = None
    #: The portion of `queue_ms` spent waiting for a cold start.
    cold_ms: int | None = None
    #: The method of an HTTP request.
    method: str | None = None
    #: Its path as the function sees it, without the query. Untrusted text.
    path: str | None = None
    #: The status of the response. None if the client disconnected before it began.
    status: int | None = None
    #: The portion of `run_ms` after the response began, which doesn't count as latency. None unless
    #: the response was streamed.
    stream_ms: int | None = None
    #: The frames of the error's traceback. See `stack_frames`.
    frames: str | None = None

    @property
    def took_ms(self) -> int:
        """Milliseconds from the call's arrival at the router to its outcome."""
        return (self.queue_ms or 0) + (self.start_ms or 0) + (self.run_ms or 0)

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> CallRecord:
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def to_json(self) -> dict[str, Any]:
        """Return the fields that aren't None."""
        return {name: value for name, value in self._asdict().items() if value is not None}
