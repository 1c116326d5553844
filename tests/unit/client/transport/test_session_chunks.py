"""Streamed results and uploads in a caller's session with the router."""

from __future__ import annotations

from typing import Any

import pytest

from funker.client.transport.router_session import (
    FAILOVER_DELAY_S,
    STREAM_RECONNECT_TIMEOUT_S,
    AdmitBody,
    BodyRead,
    CancelRequested,
    Deliver,
    EndCall,
    MessageReceived,
    ResultRead,
    SendToRouter,
)
from funker.protocol.heartbeat import Disconnected
from funker.protocol.messages import Accept, Ack, Cancel, Error, More, Part, Pong, Result
from tests.unit.client.transport.test_router_session import (
    DEADLINE_S_,
    ID,
    Caller,
    calls,
    failure,
    sent,
)


class Reader(Caller):
    """A caller with a router that supports streams."""

    def pong(self, epoch: str = "one", *, known: bool = True, number: int = 0) -> list[Any]:
        self.stamp += 1
        number = number or self.pings
        pong = Pong(number=number, epoch=epoch, known=known, stamp=self.stamp, parts=True)
        return self.hears(pong)


def begun(**fields) -> Reader:
    """Return a caller with five bytes of an answer."""
    caller = Reader()
    caller.submits(stream=100, **fields)
    assert delivered(caller.hears(part(0, b"abcde"))) == [part(0, b"abcde")]
    return caller


def part(at: int, body: bytes, **fields) -> Part:
    return Part(id=ID, at=at, body=body, **fields)


def delivered(actions: list[Any]) -> list[Part]:
    return [action.part for action in actions if isinstance(action, Deliver)]


def returned(caller: Caller, epoch: str = "one") -> list[Any]:
    """Break the connection, and open another one to this router."""
    caller.sees(Disconnected())
    caller.connects()
    return [*caller.pong(epoch), *caller.lives(FAILOVER_DELAY_S, epoch)]


def test_a_call_asks_for_a_stream_only_if_the_router_supports_streams() -> None:
    for caller, stream in ((Reader(), 100), (Caller(), 0)):
        (call,) = calls(caller.submits(stream=100))
        assert call.stream == stream


def test_each_part_is_delivered_once_and_in_order() -> None:
    caller = begun()
    assert delivered(caller.hears(part(0, b"abcde"))) == []
    assert delivered(caller.hears(part(3, b"defg"))) == [part(5, b"fg")]
    asked = caller.hears(part(9, b"j"))
    assert asked == [SendToRouter(More(id=ID, seen=7, room=100, again=True))]
    assert caller.hears(part(10, b"k")) == [], "it was asked for once"
    assert delivered(caller.hears(part(7, b"hi"))) == [part(7, b"hi")]


def test_a_full_room_is_reported_to_the_replica() -> None:
    caller = begun()
    filled = caller.hears(part(5, b"f" * 95))
    assert sent(filled) == [More(id=ID, seen=100, room=100)], "it needn't keep it any longer"


def test_the_result_ends_a_complete_stream() -> None:
    caller = begun()
    assert sent(caller.hears(Result(id=ID, end=7))) == [More(id=ID, seen=5, room=100, again=True)]
    caller.hears(part(5, b"fg"))
    result = Result(id=ID, end=7)
    assert caller.hears(result) == [EndCall(ID, result), SendToRouter(Ack(id=ID))]


def test_the_deadline_ends_with_the_first_part() -> None:
    waiting = Reader()
    waiting.submits(stream=100)
    assert failure(waiting.lives(DEADLINE_S_ + 1)) == ("deadline_exceeded", False)
    caller = begun()
    assert not any(isinstance(a, EndCall) for a in caller.lives(3 * DEADLINE_S_))
    assert delivered(caller.hears(part(5, b"f"))) == [part(5, b"f")]


def test_a_stream_continues_with_the_next_router() -> None:
    caller = begun(idempotent=True)
    (again,) = calls(returned(caller, "two"))
    assert (again.resend, again.seen, again.stream) == (True, 5, 100)
    caller.sees(ResultRead(ID, 300))
    assert sent(caller.hears(Accept(id=ID))) == [More(id=ID, seen=5, room=300)]
    assert delivered(caller.hears(part(0, b"abcdefg"))) == [part(5, b"fg")]


def test_a_stream_ends_at_a_router_without_streams() -> None:
    caller = begun()
    caller.sees(Disconnected())
    caller.connects()
    caller.stamp += 1
    caller.hears(Pong(number=caller.pings, epoch="old", known=False, stamp=caller.stamp))
    ended = caller.waits(FAILOVER_DELAY_S)
    assert Cancel(id=ID) in sent(ended)
    assert failure(ended) == ("router_unavailable", False)


def test_a_stream_breaks_off_after_a_while_without_a_router() -> None:
    caller = begun()
    caller.sees(Disconnected())
    assert not any(isinstance(a, EndCall) for a in caller.waits(STREAM_RECONNECT_TIMEOUT_S - 1))
    assert failure(caller.waits(2)) == ("router_unavailable", False)


def test_an_error_after_a_part_is_never_safe_to_retry() -> None:
    caller = begun()
    error = Error(id=ID, code="replica_lost", message="gone", function="add", retry_safe=True)
    assert failure(caller.hears(error)) == ("replica_lost", False)


def test_a_cancelled_stream_ends_soon() -> None:
    caller = begun()
    assert sent(caller.sees(CancelRequested(ID))) == [Cancel(id=ID)]
    assert failure(caller.lives(1)) == ("cancelled", False)


# Uploads


def uploading() -> Reader:
    """Return a caller whose replica accepts nine bytes."""
    caller = Reader()
    (call,) = calls(caller.submits(upload=True, body=b""))
    assert call.upload
    assert caller.hears(More(id=ID, room=9)) == [AdmitBody(ID, 9)]
    return caller


def test_a_body_is_sent_as_the_function_reads_it() -> None:
    caller = uploading()
    assert caller.sees(BodyRead(ID, b"abc", last=False)) == [SendToRouter(part(0, b"abc"))]
    assert caller.sees(BodyRead(ID, b"", last=True)) == [SendToRouter(part(3, b"", last=True))]
    assert caller.hears(More(id=ID, seen=3, room=12)) == [AdmitBody(ID, 12)]


def test_lost_parts_of_a_body_are_sent_again() -> None:
    caller = uploading()
    caller.sees(BodyRead(ID, b"abc", last=False))
    caller.sees(BodyRead(ID, b"de", last=False))
    (call,) = calls(returned(caller, "two"))
    assert (call.resend, call.seen, call.body) == (True, 1, b"")
    assert caller.hears(More(id=ID, seen=3, room=9, again=True)) == [SendToRouter(part(3, b"de"))]


def test_a_large_body_needs_a_router_with_streams() -> None:
    caller = Caller()
    assert failure(caller.submits(upload=True, body=b"")) == ("payload_too_large", True)


@pytest.mark.parametrize("message", [part(0, b"x"), More(id=ID, room=9)])
def test_parts_of_an_ended_call_are_answered_with_cancel(message) -> None:
    """Their sender has missed the first CANCEL."""
    assert Reader().sees(MessageReceived(message)) == [SendToRouter(Cancel(id=ID))]
    caller = Reader()
    caller.submits(stream=100)
    caller.hears(Result(id=ID))
    assert caller.sees(MessageReceived(message)) == [], "it is acknowledged, and crosses with that"


def test_a_deadline_of_the_caller_covers_the_whole_stream() -> None:
    caller = begun(firm=True)
    assert failure(caller.lives(DEADLINE_S_ + 1)) == ("deadline_exceeded", False)


def test_an_answer_never_mixes_parts_of_two_replicas() -> None:
    whole = Result(id=ID, replica="add.two", body=b"abc")
    for message in (Accept(id=ID, replica="add.two"), part(5, b"f", replica="add.two"), whole):
        caller = Reader()
        caller.submits(stream=100)
        caller.hears(part(0, b"abcde", replica="add.one"))
        assert caller.hears(Accept(id=ID, replica="add.one")) == [
            SendToRouter(More(id=ID, seen=5, room=100))
        ]
        failed, acknowledged = caller.hears(message)
        assert isinstance(failed, EndCall)
        assert isinstance(failed.outcome, Error)
        assert failed.outcome.code == "replica_lost"
        assert acknowledged == SendToRouter(Ack(id=ID))


def test_room_for_an_answer_never_shrinks() -> None:
    caller = begun()
    assert sent(caller.sees(ResultRead(ID, 200))) == [More(id=ID, seen=5, room=200)]
    assert sent(caller.sees(ResultRead(ID, 150))) == [More(id=ID, seen=5, room=200)]
