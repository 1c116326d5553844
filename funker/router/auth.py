"""Authenticates connections by key, using the ZeroMQ Authentication Protocol (ZAP, RFC 27).

`core.functions.access` decides what an authenticated peer may do. The control socket accepts only
the router's own key, which the reconciler shares. A process with that key could impersonate the
router anyway.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import zmq
from zmq.utils import z85

from funker.router.core.functions.access import fingerprint

#: The ZAP domain of the socket for callers and replicas.
PUBLIC_DOMAIN = b"funker"
#: The ZAP domain of the control socket.
CONTROL_DOMAIN = b"funker-control"

#: Returns whether a Z85-encoded public key may connect, or None if that isn't known yet.
KeyCheck = Callable[[str], bool | None]


class Authenticator:
    """A ZAP handler with one key check per domain.

    ZeroMQ clients never reconnect after a rejection. So while a check is undecided, the request
    stays pending and the client waits in its handshake. After 30 s, the client reconnects.
    """

    def __init__(
        self, context: zmq.Context[zmq.Socket[bytes]], key_checks: Mapping[bytes, KeyCheck]
    ) -> None:
        self._key_checks = key_checks
        self._waiting: list[list[bytes]] = []
        #: Number of connections that were rejected because of their key.
        self.refused = 0
        self.socket = context.socket(zmq.ROUTER)  # unlike REP, this allows deferred replies
        self.socket.bind("inproc://zeromq.zap.01")

    def handle_requests(self) -> None:
        while self.socket.poll(0):
            self._waiting.append(self.socket.recv_multipart())
        self._waiting = [request for request in self._waiting if not self._try_reply(request)]

    def _try_reply(self, request: list[bytes]) -> bool:
        sender, _, version, request_id, domain, _address, _identity, mechanism, *credentials = (
            request
        )
        public = z85.encode(credentials[0]).decode() if mechanism == b"CURVE" else ""
        is_allowed = bool(public) and self._key_checks[domain](public)
        if is_allowed is None:
            return False
        if is_allowed:
            status = [b"200", b"OK", fingerprint(public)]
        else:
            self.refused += 1
            status = [b"400", b"unknown key", b""]
        self.socket.send_multipart([sender, b"", version, request_id, *status, b""])
        return True
