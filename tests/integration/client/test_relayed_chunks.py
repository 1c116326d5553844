"""Streams through a relay."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import subprocess
import sys
import threading

import pytest

from funker.backends.swarm.relay.client import RelayClient
from funker.client.call_encoding import request
from funker.client.transport.stream import ChunkDecoder
from funker.client.transport.stream_reader import StreamReader
from funker.protocol.errors import FunctionError, ReplicaLost
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.messages import BYTES, Error, Result
from tests.warm_python import Popen

COUNT = """
    from reporting import report

    def handle(to=3, size=1, fail=False):
        try:
            for n in range(to):
                yield bytes([n % 256]) * size
            if fail:
                raise LookupError("no more")
        finally:
            report("over")
"""
DIGEST = """
    import hashlib
    from typing import BinaryIO

    def handle(file: BinaryIO):
        return hashlib.file_digest(file, "sha256").hexdigest()
"""


class Pipes:
    """A relay's process in place of Docker's stream."""

    def __init__(self, process):
        self._process = process

    def write(self, data):
        self._process.stdin.write(data)
        self._process.stdin.flush()

    def blocks(self):
        while data := os.read(self._process.stdout.fileno(), 1 << 20):
            yield 1, data

    def end_input(self):
        with contextlib.suppress(OSError):
            self._process.stdin.close()

    def close(self):
        pass

    def remove(self):
        self._process.kill()


@pytest.fixture
def process(router, environment):
    router.start()
    process = Popen(
        [sys.executable, "-m", "funker.rpc.relay"],
        env=environment | {"FUNKER_KEY_FILE": str(router.client_file)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    yield process
    process.kill()
    process.wait()
    process.stdout.close()


@pytest.fixture
def relay(process):
    relay = RelayClient(Pipes(process))
    yield relay
    relay.close()


def start_stream(relay, function, **arguments):
    call = request(function, str(arguments).replace("'", '"').replace("True", "true").encode())
    reader = relay.begin(call.replace(stream=WINDOW_BYTES))
    assert isinstance(reader, StreamReader)
    return reader


def read_chunks(reader):
    decoder = ChunkDecoder(reader.head)
    return [chunk for data in reader for chunk in decoder.feed(data)]


def test_chunks_cross_the_relay_as_the_caller_reads_them(relay, start_replicas):
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="process", FUNKER_SLOTS="2")
    slow = start_stream(relay, "count", to=100, size=50_000)
    assert [len(chunk) for chunk in read_chunks(start_stream(relay, "count", to=3, size=9))] == [
        9,
        9,
        9,
    ]
    assert sum(map(len, read_chunks(slow))) == 5_000_000
    with pytest.raises(FunctionError, match="no more"):
        read_chunks(start_stream(relay, "count", fail=True))


def test_closing_the_reader_ends_the_handler(relay, start_replicas, reports):
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="none")
    reader = start_stream(relay, "count", to=1_000_000_000)
    next(iter(reader))
    reader.close()
    assert reports.wait() == "over"


def test_a_lost_relay_ends_a_stream_with_an_error(relay, process, start_replicas):
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="process")
    chunks = iter(start_stream(relay, "count", to=1_000_000_000))
    next(chunks)
    process.kill()
    with pytest.raises(ReplicaLost, match="the relay was lost with the call"):
        list(chunks)


def test_a_large_body_crosses_the_relay(relay, start_replicas):
    start_replicas(1, DIGEST, name="digest")
    body = os.urandom(1 << 20) * 20
    call = request("digest", b"", BYTES).replace(upload=True)
    outcome = relay.begin(call, body=(body[at : at + 99_999] for at in range(0, len(body), 99_999)))
    assert isinstance(outcome, Result), outcome
    assert outcome.body == hashlib.sha256(body).hexdigest().encode()


def test_after_the_loss_of_a_relay_bodies_aren_t_read_further(relay, process, start_replicas):
    start_replicas(1, DIGEST, name="digest")

    def endless():
        for number in itertools.count():
            if number == 5:
                process.kill()
            yield b"x" * 1_000_000

    call = request("digest", b"", BYTES).replace(upload=True)
    outcome = relay.begin(call, body=endless())
    assert isinstance(outcome, Error)
    assert outcome.code == "replica_lost"
    for thread in threading.enumerate():
        if thread.name == "funker-body":
            thread.join(30)
            assert not thread.is_alive()


def test_an_unreadable_body_cancels_its_call(relay, start_replicas):
    start_replicas(1, DIGEST, name="digest")

    def broken():
        yield b"x" * 1_000_000
        raise OSError("the disk is gone")

    call = request("digest", b"", BYTES).replace(upload=True)
    with pytest.raises(OSError, match="the disk is gone"):
        relay.begin(call, body=broken())
    outcome = relay.run(request("digest", b"{}"))
    assert not isinstance(outcome, Error), outcome
