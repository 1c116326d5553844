"""The ZeroMQ ROUTER socket that peers connect to."""

from __future__ import annotations

from collections.abc import Sequence

import zmq

from funker.protocol.connection import receive, send, set_socket_limits
from funker.protocol.key_files import RouterKeys
from funker.router.core.functions.access import FINGERPRINT_BYTES, NO_KEY

#: The listen backlog. After a restart, a thousand replicas may connect at once.
BACKLOG = 4096
_NOBLOCK = int(zmq.NOBLOCK)


class Listener:
    """A non-blocking ROUTER socket. A peer id is the key's fingerprint plus the routing id."""

    def __init__(
        self,
        context: zmq.Context[zmq.Socket[bytes]],
        endpoint: str,
        *,
        keys: RouterKeys | None,
        domain: bytes,
        max_body: int,
    ) -> None:
        self._has_keys = keys is not None
        self.socket = sock = context.socket(zmq.ROUTER)
        # Sending to a disconnected peer fails. High-water marks are off, so a slow reader neither
        # blocks the router nor loses messages. The core enforces its own limits.
        sock.setsockopt(zmq.ROUTER_MANDATORY, 1)
        sock.setsockopt(zmq.SNDHWM, 0)
        sock.setsockopt(zmq.RCVHWM, 0)
        # Peers keep their routing ids when they reconnect, and the new connection replaces the old.
        sock.setsockopt(zmq.ROUTER_HANDOVER, 1)
        set_socket_limits(sock, max_body)
        sock.setsockopt(zmq.BACKLOG, BACKLOG)
        if keys is not None:
            sock.setsockopt(zmq.CURVE_SERVER, 1)
            sock.setsockopt(zmq.CURVE_PUBLICKEY, keys.public)
            sock.setsockopt(zmq.CURVE_SECRETKEY, keys.secret)
            sock.setsockopt(zmq.ZAP_DOMAIN, domain)
        sock.bind(endpoint)

    def receive(self) -> tuple[bytes, list[bytes]]:
        """Return the next message's sender and frames. Raises `zmq.Again` if there is none."""
        first = self.socket.recv(_NOBLOCK, False, False)
        owner = str(first.get("User-Id")).encode() if self._has_keys else NO_KEY
        return owner + first.bytes, receive(self.socket)

    def send(self, peer: bytes, frames: Sequence[bytes]) -> bool:
        """Send a message. Return False if the peer is disconnected."""
        try:
            send(self.socket, [peer[FINGERPRINT_BYTES:], *frames])
        except zmq.ZMQError as error:
            if error.errno in (zmq.EHOSTUNREACH, zmq.EAGAIN):
                return False
            raise
        return True
