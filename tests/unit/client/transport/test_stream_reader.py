"""Reading streamed results with the sync and async stream readers."""

from __future__ import annotations

import asyncio
import json
import threading
from typing import Any

import pytest

from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.stream import ChunkDecoder
from funker.client.transport.stream_reader import StreamReader
from funker.protocol.errors import FunctionError, ProtocolError
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import framed
from funker.protocol.messages import BYTES, JSON, TEXT, Error, Part, Result

ID = "1d" * 16
FIRST_CHUNK = Part(id=ID, content_type=TEXT, replica="chat.1", body=b"one")
FAILED = Error(id=ID, code="function_error", message="ValueError: no")


def read(reader: StreamReader) -> list[bytes]:
    return list(reader)


def read_in_a_loop(reader: StreamReader) -> list[bytes]:
    async def read_all() -> list[bytes]:
        assert isinstance(reader, AsyncStreamReader)
        return [data async for data in reader]

    return asyncio.run(read_all())


both_readers = pytest.mark.parametrize(
    ("kind", "read"), [(StreamReader, read), (AsyncStreamReader, read_in_a_loop)]
)


def new_reader(kind: type[StreamReader]) -> tuple[StreamReader, list[int | None]]:
    window_updates: list[int | None] = []
    return kind(FIRST_CHUNK, window_updates.append), window_updates


@both_readers
def test_chunks_arrive_in_order_before_the_result(kind, read) -> None:
    reader, window_updates = new_reader(kind)
    result = Result(id=ID, end=6)
    for message in (FIRST_CHUNK, Part(id=ID, at=3, body=b"two"), result):
        reader.put(message)
    assert read(reader) == [b"one", b"two"]
    assert reader.result == result
    assert window_updates == [], "no window update and no cancel is needed"


@both_readers
def test_an_error_follows_the_chunks_before_it(kind, read) -> None:
    reader, window_updates = new_reader(kind)
    reader.put(FIRST_CHUNK)
    reader.put(FAILED)
    with pytest.raises(FunctionError, match="ValueError: no"):
        read(reader)
    assert window_updates == []


def test_closing_the_reader_cancels_the_call_once() -> None:
    reader, window_updates = new_reader(StreamReader)
    reader.put(FIRST_CHUNK)
    for _ in reader:
        break
    reader.close()
    assert window_updates == [None]


def test_reading_extends_the_window() -> None:
    reader, window_updates = new_reader(StreamReader)
    size = WINDOW_BYTES // 4
    for number in range(4):
        reader.put(Part(id=ID, at=number * size, body=b"x" * size))
    reader.put(Result(id=ID, end=WINDOW_BYTES))
    chunks = iter(reader)
    next(chunks)
    next(chunks)
    assert window_updates == [], "half of the window is left"
    next(chunks)
    assert window_updates == [3 * size + WINDOW_BYTES]
    assert len(list(chunks)) == 1


def test_a_reader_waits_for_chunks_from_another_thread() -> None:
    reader, _ = new_reader(StreamReader)
    thread = threading.Thread(
        target=lambda: [reader.put(FIRST_CHUNK), reader.put(Result(id=ID, end=3))]
    )
    chunks = iter(reader)
    thread.start()
    assert list(chunks) == [b"one"]
    thread.join()


@pytest.mark.parametrize(
    ("content_type", "items", "chunks", "values"),
    [
        (JSON, True, [b'{"a":1}', b"null", b'"x"'], [{"a": 1}, None, "x"]),
        (TEXT, False, ["grü".encode(), b"", b"n"], ["grü", "", "n"]),
        (TEXT, False, ["ü".encode()[:1], "ü".encode()[1:]], ["ü"]),
        (JSON, False, [b'{"a":', b"1}"], ['{"a":', "1}"]),
        (BYTES, False, [b"\xff", b""], [b"\xff", b""]),
    ],
)
def test_chunks_are_the_values_that_the_function_yields(
    content_type: str, items: bool, chunks: list[bytes], values: list[Any]
) -> None:
    decoder = ChunkDecoder(Part(id=ID, content_type=content_type, items=items))
    assert decoder.feed(b"".join(map(framed, chunks))) == values


@pytest.mark.parametrize(("content_type", "items"), [(JSON, True), (TEXT, False)])
def test_a_chunk_that_contradicts_its_content_type_is_a_protocol_error(
    content_type: str, items: bool
) -> None:
    decoder = ChunkDecoder(Part(id=ID, content_type=content_type, items=items))
    with pytest.raises(ProtocolError, match="a chunk of the result can't be decoded"):
        decoder.feed(framed(b"\xff"))


def test_a_stream_that_ends_within_a_character_is_a_protocol_error() -> None:
    decoder = ChunkDecoder(FIRST_CHUNK)
    assert decoder.feed(framed("grü".encode()[:-1])) == ["gr"]
    with pytest.raises(ProtocolError, match="a chunk of the result can't be decoded"):
        decoder.put()


def test_a_value_may_be_larger_than_a_message() -> None:
    value = ["x" * 1000] * 1000
    sent = framed(json.dumps(value).encode())
    decoder = ChunkDecoder(Part(id=ID, items=True))
    half = len(sent) // 2
    assert (decoder.feed(sent[:half]), decoder.feed(sent[half:])) == ([], [value])
