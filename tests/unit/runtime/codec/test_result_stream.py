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


def whole(function: Callable[..., Any], limit: int = 1000) -> tuple[dict[str, Any], bytes]:
    return handlers.invoke(function, {"content_type": JSON, "outlet": (None, None, limit)}, b"")


async def counted(*values: Any) -> AsyncIterator[Any]:
    for value in values:
        await asyncio.sleep(0)
        yield value


@pytest.mark.parametrize(
    ("answer", "head", "body"),
    [
        (lambda: iter(["a", "", "b"]), {"content_type": TEXT}, b"ab"),
        (lambda: iter([b"a", bytearray(b"b")]), {"content_type": BYTES}, b"ab"),
        (lambda: iter([1, "x", None]), {"content_type": JSON, "items": True}, b'[1,"x",null]'),
        (lambda: iter([]), {"content_type": JSON, "items": True}, b"[]"),
        (lambda: counted({"n": 1}, {"n": 2}), {"content_type": JSON, "items": True}, None),
        (lambda: io.BytesIO(b"x" * 100), {"content_type": BYTES}, b"x" * 100),
        (lambda: io.StringIO("grün"), {"content_type": TEXT}, "grün".encode()),
        (lambda: map(str, range(3)), {"content_type": TEXT}, b"012"),
    ],
)
def test_parts_are_put_together(
    answer: Callable[[], Any], head: dict[str, Any], body: bytes | None
) -> None:
    assert whole(answer) == (head, b'[{"n":1},{"n":2}]' if body is None else body)


def test_a_response_sets_the_type_of_its_parts() -> None:
    def events() -> Any:
        headers = {"Content-Type": "text/event-stream", "X-A": "b"}
        return funker.Response(iter(["data: 1\n\n"]), status=201, headers=headers)

    head, body = whole(events)
    assert head == {
        "content_type": "text/event-stream",
        "http": {"status": 201, "headers": [("x-a", "b")]},
    }
    assert body == b"data: 1\n\n"


def test_json_values_can_be_lines_but_nothing_else_than_json() -> None:
    def answer(kind: str) -> Any:
        return lambda: funker.Response(iter([{"n": 1}, "x"]), headers={"Content-Type": kind})

    head, body = whole(answer("application/x-ndjson"))
    assert ("items" in head, body) == (False, b'{"n":1}\n"x"\n')
    assert whole(answer("application/vnd.a+json"))[1] == b'[{"n":1},"x"]'
    with pytest.raises(TypeError, match="of type text/event-stream must be str or bytes"):
        whole(answer("text/event-stream"))


@pytest.mark.parametrize(
    ("kind", "body"),
    [("application/json", b"[]"), ("application/x-ndjson", b""), ("text/event-stream", b"")],
)
def test_an_answer_without_parts_is_an_empty_array(kind: str, body: bytes) -> None:
    made = whole(lambda: funker.Response(iter([]), headers={"Content-Type": kind}))
    assert (made[0]["content_type"], made[1]) == (kind, body)


def test_parts_are_all_of_one_kind() -> None:
    with pytest.raises(TypeError, match="began with text/plain, but continues with dict: make all"):
        whole(lambda: iter(["a", {}]))


@pytest.mark.parametrize("part", ["x" * 100, b"x" * 100, "x" * 96 + "\n", ["x" * 95], 1])
def test_an_endless_answer_stops_above_the_limit(part) -> None:
    """With exactly the allowed size, the caller would take the beginning for the whole answer."""
    made = []

    def endless() -> Iterator[Any]:
        while True:
            made.append(1)
            yield part

    _, body = whole(endless)
    assert 1000 < len(body) <= 1200
    assert len(made) < 600


@pytest.mark.parametrize("count", range(330, 340))
def test_an_answer_is_refused_for_its_size_and_not_for_being_made_in_parts(count: int) -> None:
    _, body = whole(lambda: iter([10] * count))
    expected = b"[%s]" % b",".join([b"10"] * count)
    assert (body == expected) is (len(expected) <= 1000) or len(body) > 1000


def test_a_part_has_the_limit_of_an_answer() -> None:
    call = {"content_type": JSON, "outlet": (None, None, 10), "stream": True}
    with pytest.raises(TooLarge, match="a chunk of the result has 11 bytes, the limit is 10"):
        handlers.invoke(lambda: iter([["x" * 7]]), call, b"")


def test_an_exception_is_the_call_s() -> None:
    def fails() -> Iterator[int]:
        yield 1
        raise LookupError("no more")

    with pytest.raises(LookupError, match="no more"):
        whole(fails)


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # a stop only drops the stream's socket
def test_the_stop_after_a_caller_has_left_doesnt_interrupt_the_generator_s_cleanup():
    """The front closes the stream, and its stop takes another way, which may be slower."""
    cleaned_up = []

    def parts():
        try:
            yield b"first"
            os.close(socket.recv_fds(front, 1000, 1)[1][0])
            signal.setitimer(signal.ITIMER_REAL, 0.02)
            yield b"second"
        finally:
            time.sleep(0.1)
            cleaned_up.append(True)

    def stop(*_):
        raise Stopped

    front, worker = socket.socketpair()
    before = signal.signal(signal.SIGALRM, stop)
    try:
        with front, worker, contextlib.suppress(Stopped, BrokenPipeError):
            stream(parts(), {}, {"stream": True, "outlet": (worker, 0, 100)})
    finally:
        signal.signal(signal.SIGALRM, before)
    assert cleaned_up
