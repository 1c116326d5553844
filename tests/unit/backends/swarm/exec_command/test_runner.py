"""The connection between the bridge and the runner of `funker exec`, on real sockets."""

import contextlib
import socket

import pytest
import zmq

from funker.backends.swarm.exec_command import runner
from tests.waiting import WAIT_TIMEOUT_S


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def connected(stack):
    """The runner's socket, the bridge's, and the runner's port."""
    public_key, secret_key = (key.decode() for key in zmq.curve_keypair())
    listener, port = runner.listen(public_key, "127.0.0.1")
    bridge = runner.connect(secret_key, f"tcp://127.0.0.1:{port}")
    stack.callback(bridge.context.destroy, 0)
    bridge.rcvtimeo = int(WAIT_TIMEOUT_S * 1000)
    bridge.send_multipart([b"0", b"first"])
    assert listener.poll(bridge.rcvtimeo)
    return listener, bridge, port


def tunnelled(stack, peer, timeout_s=WAIT_TIMEOUT_S):
    """Return the local end of a tunnel."""
    inner, outer = socket.socketpair()

    def forward():
        with outer, outer.dup() as sink:
            runner.tunnel(peer, outer.fileno(), sink.fileno(), timeout_s)

    stack.callback(runner.in_thread(forward).join)
    inner.settimeout(WAIT_TIMEOUT_S)
    stack.enter_context(inner)
    assert inner.recv(100) == b"first"
    return inner


def test_a_gap_in_the_messages_ends_the_stream(stack, connected):
    listener, bridge, _ = connected
    stream = tunnelled(stack, listener)
    bridge.send_multipart([b"2", b"third"])
    assert stream.recv(100) == b""


def test_a_silent_peer_ends_the_stream(stack, connected):
    assert tunnelled(stack, connected[0], timeout_s=0.5).recv(100) == b""


def test_connections_without_the_key_neither_send_nor_receive(stack, connected):
    listener, bridge, port = connected
    stream = tunnelled(stack, listener)
    stack.enter_context(socket.create_connection(("127.0.0.1", port)))
    other = runner.connect(zmq.curve_keypair()[1].decode(), f"tcp://127.0.0.1:{port}")
    stack.callback(other.context.term)
    stack.callback(other.close, 0)
    other.send_multipart([b"1", b"wrong"])
    assert not other.poll(200)
    for _ in range(4):
        stream.sendall(b"output")
        while bridge.recv_multipart()[1] != b"output":
            pass
    bridge.send_multipart([b"1", b"second"])
    assert stream.recv(100) == b"second"
