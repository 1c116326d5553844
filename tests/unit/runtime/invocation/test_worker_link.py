"""Messages between a replica's main process and a worker, over a real socket pair."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.protocol.messages import MAX_HEADER_BYTES
from funker_runtime import linux
from funker_runtime.invocation import worker_link
from funker_runtime.invocation.worker_link import MAX_INLINE_BYTES
from funker_runtime.isolation.worker_events import event_from

CALL = {"call": {"content_type": "application/json"}}


@pytest.fixture
def link() -> Iterator[tuple[socket.socket, socket.socket]]:
    one, other = linux.message_pair()
    with one, other:
        yield one, other


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\n",
        b'{"x":\n1}\n',
        b"x" * MAX_INLINE_BYTES,
        b"\n" * (MAX_INLINE_BYTES + 1),
        b"y" * 1024 * 1024,
    ],
    ids=["empty", "a line break", "lines", "the largest inline", "the smallest file", "large"],
)
def test_a_body_arrives_as_it_was_sent(
    link: tuple[socket.socket, socket.socket], body: bytes
) -> None:
    worker_link.send(link[0], CALL, body)
    assert worker_link.receive(link[1]) == (CALL, body)


def test_no_body_is_not_an_empty_one(link: tuple[socket.socket, socket.socket]) -> None:
    worker_link.send(link[0], {"loaded": True})
    assert worker_link.receive(link[1]) == ({"loaded": True}, None)


@pytest.mark.parametrize("size", [MAX_INLINE_BYTES, MAX_INLINE_BYTES + 1])
def test_the_longest_header_fits_beside_a_body(
    link: tuple[socket.socket, socket.socket], size: int
) -> None:
    longest = {"call": {"content_type": "t" * MAX_HEADER_BYTES}}
    worker_link.send(link[0], longest, b"b" * size)
    assert worker_link.receive(link[1]) == (longest, b"b" * size)


def test_receive_returns_none_when_the_peer_closes(
    link: tuple[socket.socket, socket.socket],
) -> None:
    link[0].close()
    assert worker_link.receive(link[1]) is None


@pytest.mark.parametrize("raw_message", [b'{"call":5}', b'{"begun":{"content_type":"text/plain"}}'])
def test_an_invalid_message_of_a_worker_raises_a_value_error(
    link: tuple[socket.socket, socket.socket], raw_message: bytes
) -> None:
    with Path(os.devnull).open("rb") as file:
        socket.send_fds(link[0], [raw_message], [file.fileno()])
    message, body = worker_link.receive(link[1]) or ({}, None)
    with pytest.raises(ValueError, match="a worker"):
        event_from(message, body, 0, print)


def test_a_streamed_result_without_a_socket_is_refused(
    link: tuple[socket.socket, socket.socket],
) -> None:
    worker_link.send(link[0], {"begun": {"content_type": "text/plain"}, "socket": 0})
    message, body = worker_link.receive(link[1]) or ({}, None)
    with pytest.raises(ValueError, match="sent no socket"):
        event_from(message, body, 0, print)
