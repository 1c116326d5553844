"""The port forwarder between real sockets."""

from __future__ import annotations

import random
import socket
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from funker_runtime.handlers.web.port_forwarder import CONNECTED, KEY_BYTES, PortForwarder
from tests.waiting import WAIT_TIMEOUT_S, until

KEY = b"k" * KEY_BYTES


@pytest.fixture(scope="module")
def forwarder() -> PortForwarder:
    """Shared by all tests, because it runs until the process exits."""
    forwarder = PortForwarder(("127.0.0.1", 0))
    forwarder.keys.add(KEY)
    return forwarder


class Endpoints:
    """The server behind the forwarder, and connections to it."""

    def __init__(self, forwarder: PortForwarder, sockets: ExitStack) -> None:
        self._forwarder, self._sockets = forwarder, sockets
        self.listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
        forwarder.server = self.listener.getsockname()

    def connect(self, *pieces: bytes) -> socket.socket:
        gateway = socket.create_connection(("127.0.0.1", self._forwarder.port), WAIT_TIMEOUT_S)
        gateway.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in pieces:
            gateway.sendall(piece)
        return self._sockets.enter_context(gateway)

    def pair(self) -> tuple[socket.socket, socket.socket]:
        """Return the gateway's and the server's end of a new connection."""
        gateway = self.connect(KEY[:5], KEY[5:])
        assert gateway.recv(1) == CONNECTED
        server = self._sockets.enter_context(self.listener.accept()[0])
        server.settimeout(WAIT_TIMEOUT_S)
        return gateway, server


@pytest.fixture
def endpoints(forwarder: PortForwarder) -> Iterator[Endpoints]:
    with ExitStack() as sockets:
        yield Endpoints(forwarder, sockets)
    until(lambda: not forwarder._sides, "the forwarder closes all connections")


def read_all(sock: socket.socket, size: int = -1) -> bytes:
    with sock.makefile("rb") as file:
        return file.read(size)


@pytest.mark.parametrize("key", [b"x" * KEY_BYTES, KEY + b"G"])
def test_a_wrong_key_never_reaches_the_server(endpoints: Endpoints, key: bytes) -> None:
    assert endpoints.connect(key).recv(1) == b""
    endpoints.listener.setblocking(False)
    with pytest.raises(BlockingIOError):
        endpoints.listener.accept()


def test_a_connection_that_the_server_refuses_is_not_confirmed(endpoints: Endpoints) -> None:
    endpoints.listener.close()
    assert endpoints.connect(KEY).recv(1) == b""


def test_large_simultaneous_transfers_in_both_directions_arrive_complete(
    endpoints: Endpoints,
) -> None:
    gateway, server = endpoints.pair()
    up, down = (random.Random(seed).randbytes(20_000_000) for seed in (1, 2))
    with ThreadPoolExecutor(2) as threads:
        threads.submit(gateway.sendall, up)
        threads.submit(server.sendall, down)
        assert read_all(server, len(up)) == up, "while nobody reads the other direction"
        assert read_all(gateway, len(down)) == down


def test_a_slow_reader_slows_only_its_own_sender_and_gets_every_byte(endpoints: Endpoints) -> None:
    gateway, server = endpoints.pair()
    server.settimeout(0.2)
    sent = 0
    with pytest.raises(TimeoutError):  # noqa: PT012
        while sent < 200_000_000:
            sent += server.send(bytes(65536))
    server.close()
    other_gateway, other_server = endpoints.pair()
    other_server.sendall(b"hello")
    assert other_gateway.recv(5) == b"hello"
    assert len(read_all(gateway)) == sent


@pytest.mark.parametrize("end", [0, 1], ids=["gateway", "server"])
def test_a_close_and_a_reset_reach_the_other_end_as_such(endpoints: Endpoints, end: int) -> None:
    pair = endpoints.pair()
    pair[end].sendall(b"last")
    pair[end].close()
    assert read_all(pair[1 - end]) == b"last"

    pair = endpoints.pair()
    pair[end].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    pair[end].close()
    with pytest.raises(ConnectionResetError):
        pair[1 - end].recv(1)
