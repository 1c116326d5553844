"""Sends queries to anchors, and collects their replies."""

from __future__ import annotations

import time
from collections.abc import Generator, Mapping
from contextlib import suppress

import zmq

from funker.protocol.errors import ProtocolError
from funker.protocol.key_files import Keys, RouterKeys, enable_curve
from funker.protocol.messages import Query, Reply, decode, encode


def ask_anchors(
    context: zmq.Context[zmq.Socket[bytes]],
    queries: Mapping[str, Query],
    keys: RouterKeys | None,
    timeout_s: float,
) -> Generator[tuple[str, Reply], None, None]:
    """Send each query to its endpoint, and yield the replies with their endpoints as they come."""
    # The roles are reversed here: the router's key is the client's, and anchors are the servers.
    own_keys = keys and Keys(keys.client, keys.public, keys.secret)
    deadline = time.monotonic() + timeout_s
    poller = zmq.Poller()
    endpoints = {}
    try:
        for endpoint, query in queries.items():
            sock = context.socket(zmq.DEALER)
            endpoints[sock] = endpoint
            enable_curve(sock, own_keys)
            sock.connect(endpoint)
            sock.send_multipart(encode(query))
            poller.register(sock, zmq.POLLIN)
        while poller.sockets and (remaining_s := deadline - time.monotonic()) > 0:
            for sock, _ in poller.poll(int(remaining_s * 1000) + 1):
                poller.unregister(sock)
                with suppress(ProtocolError):
                    if isinstance(reply := decode(sock.recv_multipart()), Reply):
                        yield endpoints[sock], reply
    finally:
        for sock in endpoints:
            sock.close(linger=0)
