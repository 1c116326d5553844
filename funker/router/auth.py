"""Which keys may connect to which socket (ZAP, RFC 27). `core.access` decides what their owners may
do.

The reconciler has a socket of its own, and the router's key: with that key, a process could be the
router anyway.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import zmq
from zmq.utils import z85

from funker.router.core.functions.access import fingerprint

#: The ZAP domains of the router's two sockets.
PUBLIC_DOMAIN, CONTROL_DOMAIN = b"funker", b"funker-control"

#: Returns whether the owner of a public key in Z85 may connect; None: not known yet.
Judge = Callable[[str], bool | None]


class Authenticator:
    """Answers ZeroMQ's authentication requests, with one judge for each domain.

    A refused client never dials again by itself. So while the judge doesn't know, the client waits
    in its handshake. After 30 s the client dials again.
    """

    def __init__(
        self, context: zmq.Context[zmq.Socket[bytes]], judges: Mapping[bytes, Judge]
    ) -> None:
        self._judges = judges
        self._waiting: list[list[bytes]] = []
        #: How many connections were refused because of the key.
        self.refused = 0
        self.socket = context.socket(zmq.ROUTER)  # unlike a REP socket, it may answer later
        self.socket.bind("inproc://zeromq.zap.01")

    def answer(self) -> None:
        while self.socket.poll(0):
            self._waiting.append(self.socket.recv_multipart())
        self._waiting = [request for request in self._waiting if not self._answered(request)]

    def _answered(self, request: list[bytes]) -> bool:
        asker, _, version, number, domain, _address, _identity, mechanism, *credentials = request
        public = z85.encode(credentials[0]).decode() if mechanism == b"CURVE" else ""
        may_come = bool(public) and self._judges[domain](public)
        if may_come is None:
            return False
        self.refused += not may_come
        known = [b"200", b"OK", fingerprint(public)]
        status = known if may_come else [b"400", b"unknown key", b""]
        self.socket.send_multipart([asker, b"", version, number, *status, b""])
        return True
