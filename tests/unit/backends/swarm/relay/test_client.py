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


class Answering:
    """A relay's stream that answers each message with `answer`, and ends after None or a part."""

    def __init__(self, answer: Callable[[Any], Message | None]) -> None:
        self._answer = answer
        self._unpacker = Unpacker()
        self._blocks: queue.Queue[bytes | None] = queue.Queue()

    def write(self, data: bytes) -> None:
        for frames in self._unpacker.feed(data):
            answer = self._answer(decode(frames))
            self._blocks.put(None if answer is None else pack(encode(answer)))
            if isinstance(answer, Part):
                self._blocks.put(None)

    def blocks(self) -> Iterator[tuple[int, bytes]]:
        while (data := self._blocks.get()) is not None:
            yield STDOUT, data

    def end_input(self) -> None:
        self._blocks.put(None)

    def close(self) -> None: ...
    def remove(self) -> None: ...


def asked(answer: Callable[[Any], Message | None]) -> object:
    relay = RelayClient(Answering(answer))
    try:
        return relay.query("calls", function="add", limit=2)
    finally:
        relay.close()


def test_the_answer_is_the_replys_json() -> None:
    questions = []

    def answer(question: Query) -> Reply:
        questions.append(question)
        return Reply(number=question.number, body=b'[{"id": "1"}]')

    assert asked(answer) == [{"id": "1"}]
    (question,) = questions
    assert (question.what, question.function, question.limit) == ("calls", "add", 2)


def test_no_router_is_an_error_that_says_how_to_get_one() -> None:
    with pytest.raises(NoController, match="nobody there") as caught:
        asked(lambda question: Reply(number=question.number, error="nobody there"))
    assert "funker up" in caught.value.hint


def test_a_relay_that_ends_is_an_error_of_its_own() -> None:
    with pytest.raises(RouterUnavailable, match="it has exited"):
        asked(lambda _: None)


def test_a_call_that_was_lost_with_the_relay_is_named() -> None:
    relay = RelayClient(Answering(lambda _: None))
    outcome = relay.begin(Call(id="1" * 32, function="add", body=b"{}"))
    relay.close()
    assert isinstance(outcome, Error)
    assert (outcome.code, outcome.id, outcome.function) == ("replica_lost", "1" * 32, "add")


def test_a_streamed_answer_that_was_lost_with_the_relay_names_its_call() -> None:
    relay = RelayClient(Answering(lambda call: Part(id=call.id, body=b"1")))
    reader = relay.begin(Call(id="1" * 32, function="add", body=b"{}", stream=1000))
    assert isinstance(reader, StreamReader)
    with pytest.raises(ReplicaLost) as caught:
        list(reader)
    relay.close()
    assert (caught.value.id, caught.value.function) == ("1" * 32, "add")
