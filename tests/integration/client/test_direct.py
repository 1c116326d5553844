"""The connections of calls that go straight to replicas."""

import contextlib

import zmq

from funker.client.transport import direct
from funker.client.transport.direct_call import ConnectedTo, DisconnectedFrom, ReceivedFrom
from funker.protocol.messages import Bye, Ping, encode
from tests.waiting import SHORT_TIMEOUT_S


def test_the_last_messages_of_a_replica_are_read_after_it_disconnects():
    """On a busy machine, a replica may send BYE and exit before the caller's thread runs again."""
    bye = Bye(replica="add.1", session="5e" * 16)
    with contextlib.ExitStack() as stack:
        transport = stack.enter_context(contextlib.closing(direct.Direct()))
        links = stack.enter_context(contextlib.closing(direct._Links(transport, "add", ())))
        replica = stack.enter_context(zmq.Context())
        sock = replica.socket(zmq.ROUTER)
        address = f"127.0.0.1:{sock.bind_to_random_port('tcp://127.0.0.1')}"
        links.connect(address)
        assert links.poll(SHORT_TIMEOUT_S) == [ConnectedTo(address)]
        links.send(address, Ping(number=1, function="add"))
        peer, *_ = sock.recv_multipart()
        sock.send_multipart([peer, *encode(bye)])
        sock.close(linger=int(SHORT_TIMEOUT_S * 1000))
        assert links._monitors[address].poll(int(SHORT_TIMEOUT_S * 1000)), (
            "the connection should end"
        )
        assert links.poll(0) == [ReceivedFrom(address, bye), DisconnectedFrom(address)]
