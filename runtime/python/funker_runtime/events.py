"""The events that a replica's state machine consumes, and the actions that it returns.

These are plain values. `slot` is a zero-based slot number. `isolation: container` has only slot 0.
"""

from __future__ import annotations

from collections.abc import Sequence

from funker.protocol.messages import Call, HttpResponse, Message, ProcessStats
from funker.util.frozen_record import Record

#: The router's peer id. No peer of the listening socket has an empty routing id.
ROUTER = b""


# Events


class Event(Record):
    """Base class of the state machine's inputs."""


class Loaded(Event):
    """A slot's worker has loaded the handler and is ready for a call.

    `residue` is the sandbox status (see `sandbox.residue`). `slots` is the number of slots if the
    handler determines it, or 0 to keep the configured number.
    """

    slot: int = 0
    residue: str = ""
    slots: int = 0


class LoadFailed(Event):
    """Loading failed. With `killed`, the process got SIGKILL, so the handler may be fine."""

    message: str
    traceback: str
    killed: bool = False


class Received(Event):
    peer: bytes
    message: Message


class RouterConnected(Event):
    """The router is connected."""


class PeerDisconnected(Event):
    """A peer has disconnected."""

    peer: bytes


class Returned(Event):
    """The handler returned a result. An oversized result has a `size` and an empty body.

    `http` holds the response status and headers. `process`, here and in the events below, is the
    worker's resource usage, as in ERROR and RESULT.
    """

    content_type: str
    body: bytes
    slot: int = 0
    size: int = 0
    http: HttpResponse | None = None
    #: Whether the body is a JSON array of the values that the handler yielded, as in a RESULT.
    items: bool = False
    process: ProcessStats = {}  # noqa: RUF012 - frozen


class ResultStreamStarted(Event):
    """The worker has started to stream its result. The fields are those of a PART."""

    content_type: str
    slot: int = 0
    http: HttpResponse | None = None
    items: bool = False
    #: The file descriptor of the socket that carries the stream.
    source: int = -1


class ResultChunk(Event):
    """A chunk of a streamed result."""

    data: bytes
    slot: int = 0


class BodyConsumed(Event):
    """The worker has consumed `size` bytes of the request body so far."""

    size: int
    slot: int = 0


class Preparing(Event):
    """The worker has begun its `after_fork` hooks, or is about to call the handler after them."""

    is_over: bool
    slot: int = 0


class Raised(Event):
    """The handler raised an exception, or returned a value that can't be encoded."""

    message: str
    exception_type: str
    traceback: str
    slot: int = 0
    process: ProcessStats = {}  # noqa: RUF012
    code: str = "function_error"
    permanent: bool = False
    invalid_arguments: bool = False
    #: The status and headers of a `CallerError`, and its hint.
    http: HttpResponse | None = None
    hint: str = ""


class Died(Event):
    """A slot's worker has exited or, with `isolation: none`, has finished with the call.

    `how` is a phrase such as "exited with status 3" or "was killed by SIGABRT". `output_tail` is
    the end of the call's output. `killed`, here and below, means SIGKILL, which always comes from
    outside the process.
    """

    how: str
    output_tail: str
    slot: int = 0
    killed: bool = False
    process: ProcessStats = {}  # noqa: RUF012


class PoolDied(Event):
    """The process that starts workers has died, so there will be no more workers.

    `is_crash` means that it exited on its own or was killed from outside.
    """

    how: str
    output_tail: str
    killed: bool = False
    is_crash: bool = False


class SharedProcessCrashed(Event):
    """The process of `isolation: none` exited unexpectedly, `uptime_s` after it became ready.

    `count` is the number of crashes to report to the router. It is 0 if a call may be the cause.
    """

    how: str
    uptime_s: float
    count: int


class HealthChecked(Event):
    """A web server has failed this many health checks in a row. 0 means that it has passed."""

    failures: int
    problem: str = ""


class DatabasesFound(Event):
    """The app has written to these databases outside of volumes. See `Databases`."""

    paths: list[str]
    directory: str = ""
    host_directory: str = ""


class UrlChecked(Event):
    """A web server has responded to a deploy's URL check with these statuses."""

    statuses: list[int]


class Terminate(Event):
    """SIGTERM or SIGINT. With `orphaned`, the parent is gone instead, so no SIGKILL will follow."""

    orphaned: bool = False


class Tick(Event):
    """A timer is due."""


# Actions


class Send(Record):
    peer: bytes
    message: Message


class Start(Record):
    """Dispatch the call to the slot's worker.

    `following` are the calls that get the same worker next, in order, unless another event comes
    first than the call's result.
    """

    call: Call
    slot: int = 0
    following: Sequence[Call] = ()


class ExtendWindow(Record):
    """Extend the flow control window: read the streamed result up to byte offset `room`."""

    room: int
    slot: int = 0


class FeedBody(Record):
    """Pass a chunk of the request body to the worker. `last` marks the final chunk."""

    data: bytes
    last: bool
    slot: int = 0


class CloseStreams(Record):
    """Close the slot's streams, even if the worker is still using them."""

    slot: int = 0


class AllowExit(Record):
    """Allow the worker to exit now that it has returned its result."""

    slot: int = 0


class Kill(Record):
    """Kill the worker and all descendants. A shared process is only told to stop the call."""

    slot: int = 0
    #: Until when a call that can't be interrupted may go on before its shared process is replaced.
    grace_until: float = 0.0


class Reconnect(Record):
    """Drop the connection to the router, and connect again."""


class ConnectToGateway(Record):
    """Connect to a gateway's endpoint. Messages to `peer` wait until the connection is open."""

    peer: bytes
    endpoint: str


class ReportUrlStatuses(Record):
    """Pass the result of the URL check to the parent process, if there is one."""


class WriteLog(Record):
    """Write a line to the replica's log."""

    text: str


class Exit(Record):
    status: int


Action = (
    Send
    | Start
    | ExtendWindow
    | FeedBody
    | CloseStreams
    | AllowExit
    | Kill
    | Reconnect
    | ConnectToGateway
    | ReportUrlStatuses
    | WriteLog
    | Exit
)
