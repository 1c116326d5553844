"""Streamed results and request bodies, with every runtime."""

from __future__ import annotations

import json

import pytest

from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import BYTES, Cancel, Error, Message, More, Part, Result
from tests.conformance.peers import Connect, StartReplica
from tests.conformance.replica import Replica
from tests.conformance.runtimes import Runtime
from tests.conformance.wire import Caller


def receive_stream(
    caller: Caller, *, final_type: type[Message] = Result
) -> tuple[list[bytes], Message]:
    """Receive all chunks, extending the window for each, and return them with the final message."""
    reader, chunks, seen = ChunkReader(), [], 0
    while isinstance(message := caller.receive(Part, final_type), Part):
        assert message.at == seen
        seen += len(message.body or b"")
        chunks += reader.chunks(message.body or b"")
        caller.send(More(id=message.id, seen=seen, room=seen + WINDOW_BYTES))
    if isinstance(message, Result):
        assert message.end == seen
    return chunks, message


def test_each_chunk_is_sent_as_soon_as_it_is_yielded(replica: Replica, caller: Caller) -> None:
    gate = replica.directory / "go"
    call = caller.call("parts", count=3, file=str(gate), _stream=WINDOW_BYTES)
    first = caller.receive(Part)
    assert ChunkReader().chunks(first.body) == [b"part 0\n"]
    assert first.replica == "act.1"
    gate.touch()
    reader = ChunkReader()
    reader.chunks(first.body)
    rest = []
    while isinstance(message := caller.receive(Part, Result), Part):
        rest += reader.chunks(message.body or b"")
    assert b"".join(rest) == b"part 1\npart 2\n"
    assert message.id == call.id


def test_a_caller_without_streams_gets_the_chunks_joined(caller: Caller) -> None:
    outcome = caller.outcome(caller.call("parts", count=3))
    assert isinstance(outcome, Result)
    assert (outcome.body, outcome.end) == (b"part 0\npart 1\npart 2\n", 0)


def test_a_replica_stops_streaming_when_the_caller_s_window_is_full(caller: Caller) -> None:
    caller.call("parts", count=1000, _stream=100)
    received = b""
    while len(received) < 100:
        received += caller.receive(Part).body
    assert len(received) == 100
    assert not list(caller.receive_all(Part, within=0.2))


def test_streamed_json_values_arrive_as_separate_chunks(caller: Caller, runtime: Runtime) -> None:
    if not runtime.has_typed_results:
        pytest.skip("a program's output is always bytes")
    caller.call("items", count=3, _stream=WINDOW_BYTES)
    chunks, _ = receive_stream(caller)
    assert [json.loads(chunk) for chunk in chunks] == [{"n": 0}, {"n": 1}, {"n": 2}]


def test_a_caller_without_streams_gets_yielded_values_as_a_json_array(
    caller: Caller, runtime: Runtime
) -> None:
    if not runtime.has_typed_results:
        pytest.skip("a program's output is always bytes")
    outcome = caller.outcome(caller.call("items", count=2))
    assert isinstance(outcome, Result)
    assert json.loads(outcome.body or b"") == [{"n": 0}, {"n": 1}]
    assert outcome.items


def test_an_error_in_a_stream_arrives_after_the_earlier_chunks(caller: Caller) -> None:
    caller.call("parts", count=2, fail=True, _stream=WINDOW_BYTES)
    chunks, error = receive_stream(caller, final_type=Error)
    assert b"".join(chunks) == b"part 0\npart 1\n"
    assert isinstance(error, Error)
    assert (error.code, error.retry_safe) == ("function_error", False)


def test_cancelling_a_stream_stops_the_handler(caller: Caller, runtime: Runtime) -> None:
    call = caller.call("parts", count=10**9, _stream=1000)
    caller.receive(Part)
    caller.send(Cancel(id=call.id))
    while not isinstance(message := caller.receive(Part, Error), Error):
        pass
    assert (message.id, message.code) == (call.id, "cancelled")
    if not runtime.is_single_use:
        assert isinstance(caller.outcome(caller.call("null")), Result)


def test_a_request_body_can_be_uploaded_in_chunks(
    start_replica: StartReplica, connect: Connect
) -> None:
    """All handlers of the suite except programs read the whole body."""
    caller = connect(start_replica(FUNKER_MAX_BODY="1000000"))
    body = bytes(range(256)) * 2000
    call = caller.call(_upload=True, _content_type=BYTES, _body=b"")
    sent = 0
    while sent < len(body):
        more = caller.receive(More)
        while sent < min(more.room, len(body)):
            data = body[sent : sent + 50_000]
            caller.send(Part(id=call.id, at=sent, last=sent + len(data) == len(body), body=data))
            sent += len(data)
    outcome = caller.outcome(call)
    assert isinstance(outcome, Result), outcome
    assert (outcome.body == body) is True


def test_a_handler_without_streams_refuses_a_body_above_the_limit(
    start_replica: StartReplica, connect: Connect, runtime: Runtime
) -> None:
    if runtime.name == "exec":
        pytest.skip("a program reads every body as a stream")
    caller = connect(start_replica(FUNKER_MAX_BODY="1000"))
    call = caller.call(_upload=True, _content_type=BYTES, _body=b"")
    caller.receive(More)
    caller.send(Part(id=call.id, last=True, body=b"x" * 1001))
    error = caller.outcome(call)
    assert isinstance(error, Error)
    assert error.code == "payload_too_large"
