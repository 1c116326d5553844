"""The inputs (events) and outputs (actions) of the router's core. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Message, decode
from funker.router.core.fast_codec import read_id
from funker.router.core.functions.catalogue import Catalogue, CatalogueChanges
from funker.router.core.stats.records import RawPayloadSample


class Received(NamedTuple):
    """A decoded message. `frames` are the original frames, for forwarding."""

    peer: bytes
    message: Message
    frames: Sequence[bytes]


class Passthrough(NamedTuple):
    """A message that is forwarded by kind and call id alone, without decoding (`fast_codec`)."""

    peer: bytes
    kind: bytes
    id: str
    frames: Sequence[bytes]


class Unreachable(NamedTuple):
    """A message could not be sent. `call` is the call id if the message was a dispatch."""

    peer: bytes
    call: str = ""


class Tick(NamedTuple):
    """Time has passed."""


Event = Received | Passthrough | Unreachable | Catalogue | CatalogueChanges | Tick


def read_event(peer: bytes, frames: Sequence[bytes]) -> Passthrough | Received:
    """Return the event for an incoming message. Raises `ProtocolError` if it is malformed."""
    id = read_id(frames)
    if id is not None:
        return Passthrough(peer, frames[0], id, frames)
    return Received(peer, decode(frames), frames)


class Send(NamedTuple):
    """Send a message. For a dispatch, `call` is the call id to report in `Unreachable`."""

    peer: bytes
    message: Message | Sequence[bytes]
    call: str = ""


class LogCall(NamedTuple):
    """Add a finished call to the call log. `header` is the unparsed header of its RESULT."""

    record: CallRecord
    header: bytes = b""
    #: Milliseconds that the call spent calling other functions, by function name.
    downstream_ms: Mapping[str, int] = {}
    sample: RawPayloadSample | None = None
    #: Seconds since the call ended, if a gateway has reported it.
    age_s: float = 0.0
    has_failed_step: bool = False


class CountCalls(NamedTuple):
    """Count `number` identical finished calls without storing their records."""

    record: CallRecord
    number: int


class LogOutput(NamedTuple):
    """Add a call's output to the log, if the peer may serve the function."""

    peer: bytes
    id: str
    text: str


class LogDispatch(NamedTuple):
    """Write an entry to the dispatch log. Must be carried out before any message is sent."""

    id: str
    #: A replica's routing id, or the `peer` of `NOT_DISPATCHED` or `ABANDONED`.
    peer: bytes
    #: The outcome is being forwarded. The replica accepts no other call until it is acknowledged.
    completed: bool = False


Action = Send | LogCall | CountCalls | LogOutput | LogDispatch
