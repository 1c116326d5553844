"""The router's socket attributes each message to its peer, across reconnects, and frees leaks."""

from __future__ import annotations

import itertools
import secrets

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from funker.protocol.connection import new_context
from funker.protocol.messages import MAX_BODY, Ping, decode, encode
from funker.router import sockets
from funker.router.core.functions.access import NO_KEY
from funker.router.descriptors import closed_by_peer
from funker.router.sockets import LEAK_CHECK_INTERVAL_S, Listener
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until


@pytest.fixture
def context():
    context = new_context()
    yield context
    context.destroy(linger=0)


@pytest.fixture
def listener(context):
    endpoint = f"tcp://127.0.0.1:{free_port()}"
    return Listener(context, endpoint, keys=None, domain=b"", max_body=MAX_BODY)


def send_pings(listener, routing_id, *numbers):
    """Connect, send the PINGs, and close the connection once they have been written."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        if routing_id:
            dealer.setsockopt(zmq.ROUTING_ID, routing_id)
        dealer.connect(listener.socket.last_endpoint.decode())
        for number in numbers:
            dealer.send_multipart(encode(Ping(number=number)))


def receive_ping(listener):
    while True:
        assert listener.socket.poll(WAIT_TIMEOUT_S * 1000)
        try:
            peer, frames = listener.receive()
        except zmq.Again:
            continue
        return peer, decode(frames).number


@pytest.mark.parametrize("routing_id", [b"ann", b"\xff\xfe"], ids=["text", "binary"])
def test_unread_messages_of_a_replaced_connection_are_dropped(listener, routing_id):
    with listener.socket.get_monitor_socket(zmq.EVENT_DISCONNECTED) as monitor:

        def send_without_reading(*numbers):
            send_pings(listener, routing_id, *numbers)
            assert monitor.poll(WAIT_TIMEOUT_S * 1000)
            recv_monitor_message(monitor)

        send_without_reading(1, 2, 3)
        send_without_reading(4, 5)
        listener.socket.disable_monitor()

    peer = NO_KEY + routing_id
    assert [receive_ping(listener), receive_ping(listener)] == [(peer, 4), (peer, 5)]
    with pytest.raises(zmq.Again):
        listener.receive()


def test_messages_of_a_peer_without_a_routing_id_are_received(listener):
    send_pings(listener, None, 1, 2)
    (first_peer, first), (second_peer, second) = receive_ping(listener), receive_ping(listener)
    assert (first, second) == (1, 2)
    assert first_peer == second_peer


def connect(context, listener, endpoint):
    dealer = context.socket(zmq.DEALER)
    dealer.setsockopt(zmq.ROUTING_ID, b"ann")
    dealer.connect(endpoint)
    dealer.send_multipart(encode(Ping(number=1)))
    assert receive_ping(listener) == (NO_KEY + b"ann", 1)
    return dealer


@pytest.mark.parametrize("kind", ["tcp", "ipc", "abstract ipc"])
def test_leaked_connections_are_closed_each_time_they_exceed_the_limit(
    context, kind, tmp_path, monkeypatch
):
    monkeypatch.setattr(sockets, "MAX_LEAKED_CONNECTIONS", 2)
    endpoint = {
        "tcp": f"tcp://127.0.0.1:{free_port()}",
        "ipc": f"ipc://{tmp_path}/router",
        "abstract ipc": f"ipc://@{secrets.token_hex(8)}",
    }[kind]
    listener = Listener(context, endpoint, keys=None, domain=b"", max_body=MAX_BODY)
    times = itertools.count(step=LEAK_CHECK_INTERVAL_S)
    dealer = connect(context, listener, endpoint)

    def leak_one():
        nonlocal dealer
        count = len(closed_by_peer(endpoint))
        old, dealer = dealer, connect(context, listener, endpoint)
        old.send_multipart(encode(Ping(number=2)))
        old.close()
        until(lambda: len(closed_by_peer(endpoint)) == count + 1)

    def check():
        """Check for leaks, and return how many are left once the peer has been heard again."""
        listener.close_leaked_connections(next(times))

        def is_heard():
            dealer.send_multipart(encode(Ping(number=3)))
            return listener.socket.poll(100)

        until(is_heard)
        while listener.socket.poll(100):
            assert listener.receive()[0] == NO_KEY + b"ann"
        return len(closed_by_peer(endpoint))

    for _ in range(2):
        leak_one()
        leak_one()
        assert [check(), check()] == [2, 2]
        leak_one()
        assert check() == 3, "it may be about to close by itself"
        check()
        until(lambda: not closed_by_peer(endpoint))
    dealer.close(linger=0)
    listener.socket.close(linger=0)
