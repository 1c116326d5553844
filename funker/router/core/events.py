"""What happens to the router's core (events), and what the core wants done (actions). Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Message, decode
from funker.router.core.fast_codec import read_id
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.stats.records import RawContents


class Received(NamedTuple):
    """A message. `frames` are its original frames, for passing on."""

    peer: bytes
    message: Message
    frames: Sequence[bytes]


class Passing(NamedTuple):
    """A message that is passed on by its kind and the call's id alone (`fast_codec`)."""

    peer: bytes
    kind: bytes
    id: str
    frames: Sequence[bytes]


class Unreachable(NamedTuple):
    """A message could not be sent. `call` is the id if the message was handing out a call."""

    peer: bytes
    call: str = ""


class Tick(NamedTuple):
    """Time has passed."""


Event = Received | Passing | Unreachable | Catalogue | Tick


def read_event(peer: bytes, frames: Sequence[bytes]) -> Passing | Received:
    """Return the event for a message. Raises `ProtocolError` for anything else."""
    id = read_id(frames)
    if id is not None:
        return Passing(peer, frames[0], id, frames)
    return Received(peer, decode(frames), frames)


class Send(NamedTuple):
    """Send a message. `call` is the id if the message hands out a call, for `Unreachable`."""

    peer: bytes
    message: Message | Sequence[bytes]
    call: str = ""


class LogCall(NamedTuple):
    """Add an ended call to the log. `header` comes from its RESULT, unread."""

    record: CallRecord
    header: bytes = b""
    #: The milliseconds of the call in calls of other functions, by name.
    others: Mapping[str, int] = {}
    contents: RawContents | None = None


class CountCalls(NamedTuple):
    """Count so many ended calls like this one, without a receipt."""

    record: CallRecord
    header: bytes
    number: int


class LogOutput(NamedTuple):
    """Add a call's output to the log, if the peer may serve the function."""

    peer: bytes
    id: str
    text: str


class NoteHandout(NamedTuple):
    """Note for the next router which replica has a call, before sending anything."""

    id: str
    #: A replica, or the `peer` of `NOT_HANDED_OUT` or `GIVEN_UP`.
    peer: bytes
    #: The outcome is passed on. The replica takes no other call until the outcome is acknowledged.
    answered: bool = False


Action = Send | LogCall | CountCalls | LogOutput | NoteHandout
