"""Queries and calls to the router through a relay, including the loss of the relay."""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from funker.backends.errors import NoController
from funker.backends.swarm.relay.client import RelayClient
from funker.client.transport.stream_reader import StreamReader
from funker.protocol.errors import ReplicaLost, RouterUnavailable
from funker.protocol.messages import Call, Error, Message, Part, Query, Reply, decode, encode
from funker.rpc.relay import Unpacker, pack

STDOUT = 1


class FakeRelayStream:
    """A relay's stream that replies with `respond(message)`, and ends after None or a chunk."""

    def __init__(self, respond: Callable[[Any], Message | None]) -> None:
        self._respond = respond
        self._unpacker = Unpacker()
        self._blocks: queue.Queue[bytes | None] = queue.Queue()

    def write(self, data: bytes) -> None:
        for frames in self._unpacker.feed(data):
            response = self._respond(decode(frames))
            self._blocks.put(None if response is None else pack(encode(response)))
            if isinstance(response, Part):
                self._blocks.put(None)

    def blocks(self) -> Iterator[tuple[int, bytes]]:
        while (data := self._blocks.get()) is not None:
            yield STDOUT, data

    def end_input(self) -> None:
        self._blocks.put(None)

    def close(self) -> None: ...
    def remove(self) -> None: ...


def query_through_relay(respond: Callable[[Any], Message | None]) -> object:
    relay = RelayClient(FakeRelayStream(respond))
    try:
        return relay.query("calls", function="add", limit=2)
    finally:
        relay.close()


def test_a_query_returns_the_json_of_the_reply() -> None:
    queries = []

    def respond(query: Query) -> Reply:
        queries.append(query)
        return Reply(number=query.number, body=b'[{"id": "1"}]')

    assert query_through_relay(respond) == [{"id": "1"}]
    (query,) = queries
    assert (query.what, query.function, query.limit) == ("calls", "add", 2)


def test_a_missing_router_is_an_error_with_a_hint() -> None:
    with pytest.raises(NoController, match="nobody there") as caught:
        query_through_relay(lambda query: Reply(number=query.number, error="nobody there"))
    assert "funker up" in caught.value.hint


def test_an_exited_relay_raises_router_unavailable() -> None:
    with pytest.raises(RouterUnavailable, match="it has exited"):
        query_through_relay(lambda _: None)


def test_a_call_that_was_lost_with_the_relay_is_named() -> None:
    relay = RelayClient(FakeRelayStream(lambda _: None))
    outcome = relay.begin(Call(id="1" * 32, function="add", body=b"{}"))
    relay.close()
    assert isinstance(outcome, Error)
    assert (outcome.code, outcome.id, outcome.function) == ("replica_lost", "1" * 32, "add")


def test_a_stream_that_was_lost_with_the_relay_names_its_call() -> None:
    relay = RelayClient(FakeRelayStream(lambda call: Part(id=call.id, body=b"1")))
    reader = relay.begin(Call(id="1" * 32, function="add", body=b"{}", stream=1000))
    assert isinstance(reader, StreamReader)
    with pytest.raises(ReplicaLost) as caught:
        list(reader)
    relay.close()
    assert (caught.value.id, caught.value.function) == ("1" * 32, "add")
