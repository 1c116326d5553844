"""The ZeroMQ ROUTER socket that peers connect to."""

from __future__ import annotations

import logging
from collections.abc import Sequence

import zmq

from funker.protocol.channels import has_channel
from funker.protocol.connection import receive, send, set_socket_limits
from funker.protocol.key_files import RouterKeys
from funker.router.core.functions.access import FINGERPRINT_BYTES, NO_KEY
from funker.router.descriptors import closed_by_peer, duplicate_listening_socket

log = logging.getLogger(__name__)

#: The listen backlog. After a restart, a thousand replicas may connect at once.
BACKLOG = 4096
#: How many leaked connections a socket may keep. Each has a descriptor and about 55 KB of memory.
MAX_LEAKED_CONNECTIONS = 256
#: Interval between the counts of leaked connections.
LEAK_CHECK_INTERVAL_S = 5.0
#: Precedes the channel's frame in a peer id. ZeroMQ reserves routing ids that begin with a zero
#: byte for its own, which have five bytes. Short, because the dispatch log has 40 bytes for a peer.
_CHANNEL_PREFIX = b"\0chan"
_CHANNEL_START = FINGERPRINT_BYTES + len(_CHANNEL_PREFIX)
_CHANNEL_END = _CHANNEL_START + 2
_NOBLOCK = int(zmq.NOBLOCK)


class Listener:
    """A non-blocking ROUTER socket.

    A peer id is the key's fingerprint, the channel if there is one, and the routing id. The context
    must come from `new_context`.
    """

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
        # The descriptors that peers had closed at the last check, and the time of the next check.
        self._closed_by_peer: set[int] = set()
        self._leak_check_at = float("-inf")
        self.socket = sock = context.socket(zmq.ROUTER)
        # Sending to a disconnected peer fails. High-water marks are off, so a slow reader neither
        # blocks the router nor loses messages. The core enforces its own limits.
        sock.setsockopt(zmq.ROUTER_MANDATORY, 1)
        sock.setsockopt(zmq.SNDHWM, 0)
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
        """Return the next message's sender and frames. Raises `zmq.Again` if there is none.

        Drops the unread messages of a connection once its peer has reconnected.
        """
        while True:
            first = self.socket.recv(_NOBLOCK, False, False)
            frames = receive(self.socket)
            routing_id = first.bytes
            if routing_id[0] or not _has_announced_id(first):
                break
            # ZeroMQ has renamed a replaced connection. Its unread messages would seem to be from
            # another peer, and a late CALL would divert the outcome from its caller.
        owner = str(first.get("User-Id")).encode() if self._has_keys else NO_KEY
        if has_channel(frames):
            return owner + _CHANNEL_PREFIX + frames[0] + routing_id, frames[1:]
        return owner + routing_id, frames

    def send(self, peer: bytes, frames: Sequence[bytes]) -> bool:
        """Send a message. Return False if the peer is disconnected."""
        if peer.startswith(_CHANNEL_PREFIX, FINGERPRINT_BYTES):
            frames = [peer[_CHANNEL_END:], peer[_CHANNEL_START:_CHANNEL_END], *frames]
        else:
            frames = [peer[FINGERPRINT_BYTES:], *frames]
        try:
            send(self.socket, frames)
        except zmq.ZMQError as error:
            if error.errno in (zmq.EHOSTUNREACH, zmq.EAGAIN):
                return False
            raise
        return True

    def close_leaked_connections(self, now: float) -> None:
        """Keep leaked connections within `MAX_LEAKED_CONNECTIONS`. Call this regularly.

        If a message arrives on a connection that ROUTER_HANDOVER has replaced, libzmq stops
        reading it, and never notices that its peer closes it. Only unbinding frees such a
        connection. That closes all others, too, and their peers reconnect at once.
        """
        if now < self._leak_check_at:
            return
        self._leak_check_at = now + LEAK_CHECK_INTERVAL_S
        endpoint = self.socket.getsockopt_string(zmq.LAST_ENDPOINT)
        try:
            closed = closed_by_peer(endpoint)
            # libzmq closes any other connection long before the next check.
            leaked = closed & self._closed_by_peer
            self._closed_by_peer = closed
            if len(leaked) <= MAX_LEAKED_CONNECTIONS:
                return
            listening_fd = duplicate_listening_socket(endpoint)
        except OSError as error:  # out of descriptors, for example
            log.warning("can't check %s for leaked connections: %s", endpoint, error)
            return
        log.info("peers of %s reconnect, to free %d replaced connections", endpoint, len(leaked))
        self._closed_by_peer = set()
        self._rebind(endpoint, listening_fd)

    def _rebind(self, endpoint: str, listening_fd: int) -> None:
        """Close all connections. The port stays open, or a standby would take over."""
        linger = self.socket.getsockopt(zmq.LINGER)
        self.socket.setsockopt(zmq.LINGER, 0)  # a leaked connection never sends its queue
        self.socket.unbind(endpoint)
        self.socket.setsockopt(zmq.LINGER, linger)
        self.socket.setsockopt(zmq.USE_FD, listening_fd)
        self.socket.bind(endpoint)


def _has_announced_id(frame: zmq.Frame) -> bool:
    """Return whether the frame's sender chose a routing id in its handshake."""
    try:
        return bool(frame.get("Identity"))
    except UnicodeDecodeError:  # pyzmq decodes the id, which may be binary
        return True
    except zmq.ZMQError:  # the handshake had no such property
        return False
