"""Encoding and decoding the relay's byte stream, which may be split at any position."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Call, decode, encode
from funker.rpc.relay import MAX_FRAMES, Unpacker, pack

MESSAGES = st.lists(st.lists(st.binary(max_size=300), max_size=MAX_FRAMES), max_size=5)


def test_the_layout_is_a_count_and_then_lengths_and_bytes_all_big_endian() -> None:
    assert pack([b"PING", b"{}"]) == (
        b"\0\0\0\2" + b"\0\0\0\0\0\0\0\4" + b"PING" + b"\0\0\0\0\0\0\0\2" + b"{}"
    )
    assert pack([]) == b"\0\0\0\0"


@given(MESSAGES)
def test_messages_survive_in_one_piece(messages: list[list[bytes]]) -> None:
    assert Unpacker().feed(b"".join(map(pack, messages))) == messages


@given(MESSAGES)
def test_messages_survive_byte_by_byte(messages: list[list[bytes]]) -> None:
    unpacker = Unpacker()
    received = []
    for byte in b"".join(map(pack, messages)):
        received += unpacker.feed(bytes([byte]))
    assert received == messages


@given(MESSAGES, st.data())
def test_messages_survive_any_split_of_the_stream(messages: list[list[bytes]], data) -> None:
    stream = b"".join(map(pack, messages))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=20)))
    unpacker = Unpacker()
    received = []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        received += unpacker.feed(stream[start:end])
    assert received == messages
    assert unpacker.feed(b"") == []


@given(MESSAGES.filter(bool), st.data())
def test_an_incomplete_message_waits_for_the_rest(messages: list[list[bytes]], data) -> None:
    stream = b"".join(map(pack, messages))
    end = data.draw(st.integers(0, len(stream) - 1))
    unpacker = Unpacker()
    first = unpacker.feed(stream[:end])
    assert first == messages[: len(first)]
    assert len(first) < len(messages)
    assert first + unpacker.feed(stream[end:]) == messages


def test_a_message_of_many_megabytes_is_reassembled() -> None:
    call = Call(id="1d" * 16, function="add", body=bytes(range(256)) * 65536)
    stream = pack(encode(call))
    unpacker = Unpacker()
    received: list[list[bytes]] = []
    for at in range(0, len(stream), 1 << 20):
        assert not received
        received = unpacker.feed(stream[at : at + (1 << 20)])
    assert decode(received[0]) == call


@pytest.mark.parametrize(
    "garbage",
    [
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"Traceback (most recent call last):\n",
        b"exec: python3: not found\n",
        b"\xff" * 12,
        b"\0\0\0\x09",
        b"\0\0\0\1" + b"\xff" * 8,
    ],
)
def test_another_program_s_output_is_a_protocol_error(garbage: bytes) -> None:
    unpacker = Unpacker()
    with pytest.raises(ProtocolError, match="this isn't a relay's stream"):
        unpacker.feed(garbage)
    with pytest.raises(ProtocolError):
        unpacker.feed(pack([b"PING", b"{}"]))


def test_docker_s_reason_for_not_starting_the_relay_is_shown() -> None:
    text = "OCI runtime exec failed: exec failed: unable to start container process"
    with pytest.raises(ProtocolError, match=f"stream: {text}$"):
        Unpacker().feed(f"{text}\r\n".encode())


@given(st.lists(st.binary(max_size=100), max_size=10))
def test_random_bytes_give_frames_or_a_protocol_error(pieces: list[bytes]) -> None:
    unpacker = Unpacker()
    for piece in pieces:
        try:
            messages = unpacker.feed(piece)
        except ProtocolError:
            return
        assert all(isinstance(frame, bytes) for message in messages for frame in message)
