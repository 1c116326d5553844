"""Joining the chunks of an iterator result for callers that don't support streaming."""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import signal
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

import funker
from funker.protocol.messages import BYTES, JSON, TEXT
from funker_runtime.codec.errors import TooLarge
from funker_runtime.codec.result_stream import stream
from funker_runtime.invocation import handler as handlers
from funker_runtime.isolation.concurrent_calls import Stopped


def joined_result(function: Callable[..., Any], limit: int = 1000) -> tuple[dict[str, Any], bytes]:
    return handlers.invoke(function, {"content_type": JSON, "outlet": (None, None, limit)}, b"")


async def async_chunks(*values: Any) -> AsyncIterator[Any]:
    for value in values:
        await asyncio.sleep(0)
        yield value


@pytest.mark.parametrize(
    ("handler", "head", "body"),
    [
        (lambda: iter(["a", "", "b"]), {"content_type": TEXT}, b"ab"),
        (lambda: iter([b"a", bytearray(b"b")]), {"content_type": BYTES}, b"ab"),
        (lambda: iter([1, "x", None]), {"content_type": JSON, "items": True}, b'[1,"x",null]'),
        (lambda: iter([]), {"content_type": JSON, "items": True}, b"[]"),
        (lambda: async_chunks({"n": 1}, {"n": 2}), {"content_type": JSON, "items": True}, None),
        (lambda: io.BytesIO(b"x" * 100), {"content_type": BYTES}, b"x" * 100),
        (lambda: io.StringIO("grün"), {"content_type": TEXT}, "grün".encode()),
        (lambda: map(str, range(3)), {"content_type": TEXT}, b"012"),
    ],
)
def test_chunks_are_joined_into_one_body(
    handler: Callable[[], Any], head: dict[str, Any], body: bytes | None
) -> None:
    assert joined_result(handler) == (head, b'[{"n":1},{"n":2}]' if body is None else body)


def test_a_response_sets_the_content_type_of_its_chunks() -> None:
    def events() -> Any:
        headers = {"Content-Type": "text/event-stream", "X-A": "b"}
        return funker.Response(iter(["data: 1\n\n"]), status=201, headers=headers)

    head, body = joined_result(events)
    assert head == {
        "content_type": "text/event-stream",
        "http": {"status": 201, "headers": [("x-a", "b")]},
    }
    assert body == b"data: 1\n\n"


def test_json_values_can_be_lines_but_nothing_else_than_json() -> None:
    def handler_of_type(kind: str) -> Any:
        return lambda: funker.Response(iter([{"n": 1}, "x"]), headers={"Content-Type": kind})

    head, body = joined_result(handler_of_type("application/x-ndjson"))
    assert ("items" in head, body) == (False, b'{"n":1}\n"x"\n')
    assert joined_result(handler_of_type("application/vnd.a+json"))[1] == b'[{"n":1},"x"]'
    with pytest.raises(TypeError, match="of type text/event-stream must be str or bytes"):
        joined_result(handler_of_type("text/event-stream"))


@pytest.mark.parametrize(
    ("kind", "body"),
    [("application/json", b"[]"), ("application/x-ndjson", b""), ("text/event-stream", b"")],
)
def test_a_stream_without_chunks_gives_an_empty_array_or_body(kind: str, body: bytes) -> None:
    result = joined_result(lambda: funker.Response(iter([]), headers={"Content-Type": kind}))
    assert (result[0]["content_type"], result[1]) == (kind, body)


def test_chunks_of_different_types_are_refused() -> None:
    with pytest.raises(TypeError, match="began with text/plain, but continues with dict: make all"):
        joined_result(lambda: iter(["a", {}]))


@pytest.mark.parametrize("chunk", ["x" * 100, b"x" * 100, "x" * 96 + "\n", ["x" * 95], 1])
def test_an_endless_stream_stops_above_the_size_limit(chunk) -> None:
    """With exactly the allowed size, the caller would take a truncated result as complete."""
    produced = []

    def endless() -> Iterator[Any]:
        while True:
            produced.append(1)
            yield chunk

    _, body = joined_result(endless)
    assert 1000 < len(body) <= 1200
    assert len(produced) < 600


@pytest.mark.parametrize("count", range(330, 340))
def test_a_joined_result_is_complete_or_above_the_size_limit(count: int) -> None:
    _, body = joined_result(lambda: iter([10] * count))
    expected = b"[%s]" % b",".join([b"10"] * count)
    assert (body == expected) is (len(expected) <= 1000) or len(body) > 1000


def test_a_chunk_has_the_size_limit_of_a_result() -> None:
    call = {"content_type": JSON, "outlet": (None, None, 10), "stream": True}
    with pytest.raises(TooLarge, match="a chunk of the result has 11 bytes, the limit is 10"):
        handlers.invoke(lambda: iter([["x" * 7]]), call, b"")


def test_an_exception_in_the_generator_fails_the_call() -> None:
    def fails() -> Iterator[int]:
        yield 1
        raise LookupError("no more")

    with pytest.raises(LookupError, match="no more"):
        joined_result(fails)


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # a stop only drops the stream's socket
def test_the_stop_after_a_caller_has_left_doesnt_interrupt_the_generator_s_cleanup():
    """The main process closes the stream. Its stop signal may arrive later."""
    cleaned_up = []

    def chunks():
        try:
            yield b"first"
            os.close(socket.recv_fds(main_process, 1000, 1)[1][0])
            signal.setitimer(signal.ITIMER_REAL, 0.02)
            yield b"second"
        finally:
            time.sleep(0.1)
            cleaned_up.append(True)

    def stop(*_):
        raise Stopped

    main_process, worker = socket.socketpair()
    before = signal.signal(signal.SIGALRM, stop)
    try:
        with main_process, worker, contextlib.suppress(Stopped, BrokenPipeError):
            stream(chunks(), {}, {"stream": True, "outlet": (worker, 0, 100)})
    finally:
        signal.signal(signal.SIGALRM, before)
    assert cleaned_up
