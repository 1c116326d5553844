"""A client's connection, tested against a bare socket that stands in for the router."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from funker.protocol.connection import HANDSHAKE_ABORTED_REASON, Connection
from funker.protocol.errors import FunkerError
from funker.protocol.heartbeat import Connected, ConnectionChange, Disconnected, HandshakeAborted
from funker.protocol.key_files import Keys
from funker.protocol.messages import Message, Ping, Pong, encode

SOCKET_TIMEOUT_MS = 30_000


class Router:
    """A ROUTER socket with its own address. With `secret`, clients need keys."""

    def __init__(self, directory: Path, secret: bytes = b"") -> None:
        self.address = f"ipc://{directory}/router"
        self._context = zmq.Context()
        self.socket = self._context.socket(zmq.ROUTER)
        if secret:
            self.socket.setsockopt(zmq.CURVE_SERVER, 1)
            self.socket.setsockopt(zmq.CURVE_SECRETKEY, secret)
        self.socket.bind(self.address)

    def close(self) -> None:
        self._context.destroy(linger=0)


@pytest.fixture
def router(tmp_path: Path) -> Iterator[Router]:
    router = Router(tmp_path)
    yield router
    router.close()


def dial(address: str, keys: Keys | None = None) -> Connection:
    return Connection(address, name=b"ann", keys=keys)


def next_changes(connection: Connection) -> list[ConnectionChange]:
    assert connection.monitor.poll(SOCKET_TIMEOUT_MS)
    return connection.changes()


def next_change(connection: Connection) -> ConnectionChange:
    return next_changes(connection)[0]


def test_a_connection_reports_when_it_opens_and_closes(router: Router) -> None:
    connection = dial(router.address)
    assert next_change(connection) == Connected()
    assert connection.send(Ping(number=1))
    peer, *frames = router.socket.recv_multipart()
    assert (peer, frames) == (b"ann", encode(Ping(number=1)))
    router.socket.send_multipart([peer, b"no message of this protocol"])
    router.socket.send_multipart([peer, *encode(Pong(number=1))])
    messages: list[Message] = []
    while not messages:
        assert connection.dealer.poll(SOCKET_TIMEOUT_MS)
        assert connection.is_readable()
        messages += connection.messages()
    assert messages == [Pong(number=1)]
    assert not connection.is_readable()
    router.close()
    assert next_change(connection) == Disconnected()
    connection.close(linger=0)


FLOODING_ROUTER_SCRIPT = """
import sys, zmq
router = zmq.Context().socket(zmq.ROUTER)
router.setsockopt(zmq.SNDHWM, 0)
router.bind(sys.argv[1])
peer = router.recv_multipart()[0]
while True:
    router.send_multipart([peer, b"three", b"frames", b"each"])
"""


def test_killing_a_router_while_it_sends_doesn_t_crash_its_clients(tmp_path: Path) -> None:
    """Runs in another process, because a failure would abort the process."""
    reader = """
import sys
from funker.protocol.connection import Connection, receive
from funker.protocol.heartbeat import Connected, Disconnected
from funker.protocol.messages import Ping
import os, signal, subprocess, zmq

router = subprocess.Popen([sys.executable, "-c", sys.argv[2], sys.argv[1]])
connection = Connection(sys.argv[1], name=b"ann", keys=None, immediate=True)
assert not connection.send(Ping(number=1)), "there is none yet"
while Connected() not in connection.changes():
    connection.monitor.poll()
assert connection.send(Ping(number=1))
read = 0
while Disconnected() not in connection.changes():
    if connection.dealer.poll(1000):
        for _ in range(1000):
            try:
                assert receive(connection.dealer) == [b"three", b"frames", b"each"]
            except zmq.Again:
                break
            read += 1
    if read >= 20_000:
        router.kill()
assert not connection.send(Ping(number=2)), "the next router isn't to hear it"
connection.close(linger=0)
router.wait()
"""
    for number in range(3):
        command = [
            sys.executable,
            "-c",
            reader,
            f"ipc://{tmp_path}/{number}",
            FLOODING_ROUTER_SCRIPT,
        ]
        subprocess.run(command, check=True, timeout=SOCKET_TIMEOUT_MS / 1000)


def test_a_client_that_stalls_while_its_router_restarts_gets_all_messages() -> None:
    """Runs in another process, because a failure would abort the process."""
    client = """
import zmq
from funker.protocol.connection import Connection
from funker.protocol.heartbeat import Disconnected
from funker.protocol.messages import Ping, Pong, encode

with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
    router.sndhwm = 0
    port = router.bind_to_random_port("tcp://127.0.0.1")
    connection = Connection(f"127.0.0.1:{port}", name=b"ann", keys=None)
    connection.send(Ping(number=0))
    router.recv_multipart()
    for number in range(2500):
        router.send_multipart([b"ann", *encode(Pong(number=number))])
while Disconnected() not in connection.changes():
    connection.monitor.poll()
assert [message.number for message in connection.messages()] == list(range(2500))
connection.close(linger=0)
"""
    subprocess.run([sys.executable, "-c", client], check=True, timeout=SOCKET_TIMEOUT_MS / 1000)


def test_a_router_with_keys_refuses_a_client_without(tmp_path: Path) -> None:
    router = Router(tmp_path, secret=zmq.curve_keypair()[1])
    connection = dial(router.address)
    while not connection.refusal:
        next_changes(connection)
    # If the router always notices first, it hangs up instead.
    assert connection.refusal in (
        "one side has keys and the other has none",
        HANDSHAKE_ABORTED_REASON,
    )
    connection.close(linger=0)
    router.close()


def test_a_router_with_another_key_hangs_up(tmp_path: Path) -> None:
    router = Router(tmp_path, secret=zmq.curve_keypair()[1])
    connection = dial(router.address, Keys(zmq.curve_keypair()[0], *zmq.curve_keypair()))
    assert next_change(connection) == HandshakeAborted()
    assert connection.aborted_handshakes > 0
    connection.close(linger=0)
    router.close()


def test_a_watcher_also_watches_the_next_connection(router: Router) -> None:
    connection = dial(router.address)
    poller = zmq.Poller()
    connection.watch(poller)
    before = connection.dealer
    connection.redial()
    assert connection.dealer is not before
    assert {sock for sock, _ in poller.sockets} == {connection.dealer, connection.monitor}
    assert next_change(connection) == Connected()
    connection.close(linger=0)
    assert poller.sockets == []


@pytest.mark.parametrize("address", ["ftp://host", "tcp://host", "ipc:///" + "x" * 200])
def test_an_invalid_address_is_refused(address: str) -> None:
    with pytest.raises(FunkerError, match="isn't the address of a router"):
        dial(address)
