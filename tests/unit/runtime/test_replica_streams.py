"""A replica's flow control and timeouts for streamed results and streamed request bodies."""

from __future__ import annotations

import pytest

from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.messages import Cancel, Error, More, Part
from funker_runtime.events import (
    BodyConsumed,
    CloseStreams,
    Died,
    ExtendWindow,
    FeedBody,
    Kill,
    Received,
    ResultChunk,
    ResultStreamStarted,
    Send,
)
from tests.unit.runtime.test_leased_calls import RETURNED, ConnectedReplica, messages
from tests.unit.runtime.test_replica import ANN, ID, REPLICA, a_call, kills

TIMEOUT_S = 2.0
STARTED = ResultStreamStarted("text/plain", http={"status": 201, "headers": []}, items=True)


def with_call(**fields):
    replica = ConnectedReplica(isolation="process", timeout=TIMEOUT_S)
    replica.receive(a_call(**fields))
    return replica


def with_stream(**fields):
    """The caller accepts ten bytes of the result, and the handler has sent five."""
    replica = with_call(stream=10, **fields)
    replica.handle_event(STARTED)
    replica.handle_event(ResultChunk(b"12345"))
    return replica


def chunk(at=0, body=b"x", **fields):
    return Part(id=ID, at=at, body=body, **fields)


def after(replica, *events):
    for event in events:
        replica.handle_event(event)
    return replica


def time_out(replica):
    """Return the seconds until the replica kills the worker, and the call's error."""
    start = replica.now
    while not kills(replica.advance(0.5)):
        assert replica.now < start + 60
    (error,) = messages(replica.handle_event(Died("was killed", "")), Error)
    return replica.now - start, error.code


def test_the_first_chunk_has_the_fields_of_the_result():
    replica = with_call(stream=10)
    assert replica.handle_event(STARTED) == [ExtendWindow(10)]
    first = chunk(content_type="text/plain", replica=REPLICA, http=STARTED.http, items=True)
    assert replica.handle_event(ResultChunk(b"x")) == [Send(ANN, first)]
    assert replica.handle_event(STARTED) == [Kill()], "a result has only one stream"


WHOLE_WINDOW = Received(ANN, chunk(body=bytes(WINDOW_BYTES)))


@pytest.mark.parametrize(
    ("make_replica", "expected"),
    [
        pytest.param(with_stream, (TIMEOUT_S, "function_timeout"), id="result"),
        pytest.param(
            lambda: after(with_stream(), ResultChunk(b"67890")),
            (OUTCOME_RETENTION_S, "cancelled"),
            id="unread result",
        ),
        pytest.param(
            lambda: with_stream(deadline_ms=1000), (TIMEOUT_S, "function_timeout"), id="deadline"
        ),
        pytest.param(
            lambda: with_stream(deadline_ms=1000, firm=True),
            (1, "deadline_exceeded"),
            id="firm deadline",
        ),
        pytest.param(
            lambda: with_call(upload=True), (OUTCOME_RETENTION_S, "cancelled"), id="unsent body"
        ),
        pytest.param(
            lambda: after(with_call(upload=True), WHOLE_WINDOW),
            (TIMEOUT_S, "function_timeout"),
            id="unread body",
        ),
        pytest.param(
            lambda: after(with_call(upload=True), Received(ANN, chunk(last=True))),
            (TIMEOUT_S, "function_timeout"),
            id="complete body",
        ),
        pytest.param(
            lambda: after(with_stream(upload=True), WHOLE_WINDOW, ResultChunk(b"67890")),
            (OUTCOME_RETENTION_S, "cancelled"),
            id="both unread",
        ),
    ],
)
def test_a_stream_that_stalls_times_out_by_who_has_to_act_next(make_replica, expected):
    assert time_out(make_replica()) == expected


@pytest.mark.parametrize("event", [Received(ANN, More(id=ID, seen=5, room=20)), BodyConsumed(1)])
def test_progress_in_either_direction_restarts_the_timeout(event):
    replica = after(with_stream(upload=True), WHOLE_WINDOW)
    replica.advance(1.5)
    assert time_out(after(replica, event))[0] == TIMEOUT_S


def test_the_window_of_a_body_moves_once_half_of_it_is_consumed():
    replica = after(with_call(upload=True), WHOLE_WINDOW)
    half = WINDOW_BYTES // 2
    assert replica.receive(chunk(WINDOW_BYTES)) == replica.handle_event(BodyConsumed(half)) == []
    more = More(id=ID, seen=WINDOW_BYTES, room=half + 1 + WINDOW_BYTES)
    assert replica.handle_event(BodyConsumed(half + 1)) == [Send(ANN, more)]


def test_the_end_of_a_body_is_passed_on_once_even_if_the_window_is_full():
    replica = after(with_call(upload=True), WHOLE_WINDOW)
    end = chunk(WINDOW_BYTES, b"", last=True)
    assert (replica.receive(end), replica.receive(end)) == ([FeedBody(b"", True)], [])
    assert CloseStreams() in replica.handle_event(RETURNED)


@pytest.mark.parametrize("is_complete", [False, True])
def test_a_resent_call_is_asked_for_the_rest_of_its_body(is_complete):
    replica = after(with_call(upload=True), Received(ANN, chunk(last=is_complete)))
    again = More(id=ID, seen=1, room=WINDOW_BYTES, again=True)
    assert messages(replica.receive(a_call(resend=True)), More) == ([] if is_complete else [again])


STREAM_EVENTS = [
    ResultChunk(b"x"),
    BodyConsumed(WINDOW_BYTES),
    Received(ANN, More(id=ID, seen=0, room=100)),
    Received(ANN, chunk()),
]


@pytest.mark.parametrize("event", STREAM_EVENTS, ids=lambda event: type(event).__name__)
def test_no_stream_goes_on_without_a_streaming_call_that_is_running(event):
    idle, plain = ConnectedReplica(), with_call()
    finished = after(with_stream(upload=True), RETURNED)
    assert [replica.handle_event(event) for replica in (idle, plain, finished)] == [[], [], []]


@pytest.mark.parametrize(
    "event", [STARTED, *STREAM_EVENTS[1:3]], ids=lambda event: type(event).__name__
)
def test_no_window_opens_for_a_cancelled_call(event):
    replica = after(with_stream(upload=True), Received(ANN, Cancel(id=ID)))
    assert replica.handle_event(event) == []
