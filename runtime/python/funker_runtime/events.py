"""The events for a replica's state machine, and its actions. Only values.

`slot` is a slot's number, from 0. With `isolation: container` there is only slot 0.
"""

from __future__ import annotations

from funker.protocol.messages import Call, Figures, HttpResponse, Message
from funker.util.frozen_record import Record

#: The router as a peer. (No peer of the listening socket has an empty routing id.)
ROUTER = b""


# Events


class Event(Record):
    """Something that has happened."""


class Loaded(Event):
    """A slot's worker has loaded the handler and waits. `residue`: what the sandbox enforces.

    `slots`: the number of slots, if the handler decides; 0: as configured.
    """

    slot: int = 0
    residue: str = ""
    slots: int = 0


class LoadFailed(Event):
    """`killed`: something killed the loading process, so the handler may be fine."""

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


class Answered(Event):
    """An answer above the limit has a `size` and no body. `http`: status and headers.

    `process`, here and below: the worker's use of resources, as in ERROR and RESULT.
    """

    content_type: str
    body: bytes
    slot: int = 0
    size: int = 0
    http: HttpResponse | None = None
    #: As in a RESULT.
    items: bool = False
    process: Figures = {}  # noqa: RUF012 - frozen


class AnswerBegun(Event):
    """The worker starts to stream the answer. The fields are as in a PART."""

    content_type: str
    slot: int = 0
    http: HttpResponse | None = None
    items: bool = False
    #: The descriptor of the answer's socket.
    source: int = -1


class AnswerPart(Event):
    """A part of a streamed answer."""

    data: bytes
    slot: int = 0


class BodyTaken(Event):
    """The worker has read `size` bytes of the body so far."""

    size: int
    slot: int = 0


class Raised(Event):
    """The handler raised an exception, or returned a value without an encoding."""

    message: str
    exception_type: str
    traceback: str
    slot: int = 0
    process: Figures = {}  # noqa: RUF012
    code: str = "function_error"
    permanent: bool = False


class Died(Event):
    """A slot's worker is dead, or with `isolation: none` done with the call. `output_tail`: the end
    of the call's output. `how`: «exited with status 3», «was killed by SIGABRT».

    `killed`, here and below: by SIGKILL, which always comes from outside.
    """

    how: str
    output_tail: str
    slot: int = 0
    killed: bool = False
    process: Figures = {}  # noqa: RUF012


class PoolDied(Event):
    """There will be no more workers: the process that starts them is dead.

    `is_crash`: that process has ended by itself, or was killed from outside.
    """

    how: str
    output_tail: str
    killed: bool = False
    is_crash: bool = False


class SharedProcessCrashed(Event):
    """The process of `isolation: none` has ended unasked, `uptime_s` after it was ready.

    `count`: how many crashes the router is to count. 0: a call may be the cause.
    """

    how: str
    uptime_s: float
    count: int


class Terminate(Event):
    """SIGTERM or SIGINT. `orphaned`: the starting process is gone, and won't kill the replica."""

    orphaned: bool = False


class Tick(Event):
    """Time has passed."""


# Actions


class Send(Record):
    peer: bytes
    message: Message


class Start(Record):
    """Give the call to the slot's worker."""

    call: Call
    slot: int = 0


class AdmitAnswer(Record):
    """Read a streamed answer up to byte `room`."""

    room: int
    slot: int = 0


class GiveBody(Record):
    """Give the worker more of the body. `last`: this ends the body."""

    data: bytes
    last: bool
    slot: int = 0


class EndStreams(Record):
    """End the slot's streams, even if the worker still uses them."""

    slot: int = 0


class Release(Record):
    """Let the worker end after its answer."""

    slot: int = 0


class Kill(Record):
    """Kill the worker and all descendants."""

    slot: int = 0


class Reconnect(Record):
    """Drop the connection to the router, and connect again."""


class Note(Record):
    """Write a line to the replica's log."""

    text: str


class Exit(Record):
    status: int


Action = (
    Send | Start | AdmitAnswer | GiveBody | EndStreams | Release | Kill | Reconnect | Note | Exit
)
