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
    """The worker's end of the stream in slot 3, and the main process's streams."""
    worker_end, main_end = socket.socketpair()
    streams = ResultStreams(zmq.Poller())
    streams.begin(3, main_end.detach())
    yield worker_end, streams
    worker_end.close()
    streams.close(3)


def test_the_main_process_drains_the_data_of_a_dead_worker(worker, monkeypatch):
    monkeypatch.setattr(front_streams, "COALESCE_DELAY_S", 60)
    worker_end, streams = worker
    streams.extend_window(3, 10 * READ_SIZE)
    worker_end.sendall(b"first")
    assert streams.events() == [ResultChunk(b"first", 3)]
    data = b"x" * (READ_SIZE + 10)
    worker_end.sendall(data)
    worker_end.close()
    assert streams.events() == [], "reading pauses after a small read, to coalesce chunks"
    assert b"".join(chunk.data for chunk in streams.drain(3)) == data
    assert list(streams.drain(3)) == []


def test_the_main_process_reads_only_up_to_the_caller_s_window(worker):
    worker_end, streams = worker
    worker_end.sendall(b"abcdef")
    assert list(streams.drain(3)) == []
    streams.extend_window(3, 4)
    assert list(streams.drain(3)) == [ResultChunk(b"abcd", 3)]
    assert list(streams.drain(4)) == []
