"""Passing a streamed result from a worker to the replica's main process, with backpressure."""

from __future__ import annotations

import socket

import pytest
import zmq

from funker_runtime import streams as front_streams
from funker_runtime.events import ResultChunk
from funker_runtime.streams import READ_SIZE, ResultStreams


@pytest.fixture
def worker():
    """The worker's end of the answer in slot 3, and the front's streams."""
    ours, fronts = socket.socketpair()
    streams = ResultStreams(zmq.Poller())
    streams.begin(3, fronts.detach())
    yield ours, streams
    ours.close()
    streams.close(3)


def test_the_front_reads_what_a_dead_worker_has_left(worker, monkeypatch):
    monkeypatch.setattr(front_streams, "COALESCE_DELAY_S", 60)
    ours, streams = worker
    streams.extend_window(3, 10 * READ_SIZE)
    ours.sendall(b"first")
    assert streams.events() == [ResultChunk(b"first", 3)]
    data = b"x" * (READ_SIZE + 10)
    ours.sendall(data)
    ours.close()
    assert streams.events() == [], "the answer rests after a small read"
    assert b"".join(made.data for made in streams.drain(3)) == data
    assert list(streams.drain(3)) == []


def test_the_front_reads_only_as_far_as_the_caller_has_room(worker):
    ours, streams = worker
    ours.sendall(b"abcdef")
    assert list(streams.drain(3)) == []
    streams.extend_window(3, 4)
    assert list(streams.drain(3)) == [ResultChunk(b"abcd", 3)]
    assert list(streams.drain(4)) == []
