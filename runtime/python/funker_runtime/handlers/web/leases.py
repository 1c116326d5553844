"""Visits: calls during which a gateway itself talks to the web server in this replica.

    gateway ──── CALL with `visit` ──── worker
       └──── requests, one at a time ──── the server

The call takes a slot, as any other. Its answer begins with the server's address, and ends when the
gateway ends the call's body. So the router knows how busy the server is, and the replica leaves
only after all visits.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from funker.protocol.messages import JSON
from funker.util import fast_json
from funker_runtime.codec.results import Answer

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

HOST = "127.0.0.1"
#: Seconds to wait for the router's name, and between two lookups. The swarm removes the name from
#: DNS 2 s before a router stops, and adds it again when the next router has started.
LOOKUP_TIMEOUT_S, LOOKUP_RETRY_S = 15.0, 0.1


class ServerVisits:
    """Receives visits to the server at `port` of 127.0.0.1."""

    def __init__(self, port: int, settings: Settings) -> None:
        self._port = port
        self._router = settings.router
        self._terms = {"timeout": settings.timeout, "max_stream": settings.max_stream}
        self._door = None
        #: This container's address for gateways. It never changes, so the first visit looks it up.
        self._address = ""
        if settings.is_in_container:
            from funker_runtime.handlers.web.port_forwarder import ServerDoor

            self._door = ServerDoor((HOST, port))
        #: By thread, the socket that ends with the visit.
        self._sockets: dict[int, socket.socket] = {}

    def receive(self, call: Mapping[str, Any]) -> Answer:
        """Return when the gateway ends the visit."""
        from funker_runtime.codec.result_stream import Delivery

        delivery = Delivery(call, {"content_type": JSON})
        me = threading.get_ident()
        host = HOST
        port = self._port
        key = ""
        if self._door is not None:
            self._address = self._address or _address_for(self._router)
            host = self._address
            port = self._door.port
            key = os.urandom(16).hex()
            self._door.keys.add(key.encode())
        with socket.socket(fileno=call["source"]) as until:
            self._sockets[me] = until
            try:
                terms = {"host": host, "port": port, "key": key, **self._terms}
                terms["caller"] = call.get("caller", "")
                delivery.write(fast_json.dumps(terms))
                with contextlib.suppress(ConnectionResetError):
                    until.recv(1)
            finally:
                self._sockets.pop(me, None)
                if self._door is not None:
                    self._door.keys.discard(key.encode())
        return delivery.end()

    def stop(self, thread: int) -> None:
        with contextlib.suppress(OSError, KeyError):
            self._sockets.pop(thread).shutdown(socket.SHUT_RDWR)


def _address_for(router: str) -> str:
    """Return this container's address on the network of the router, where the gateways are, too."""
    host, _, port = router.removeprefix("tcp://").rpartition(":")
    give_up = time.monotonic() + LOOKUP_TIMEOUT_S
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        while True:
            try:
                probe.connect((socket.gethostbyname(host), int(port)))  # sends nothing
                return str(probe.getsockname()[0])
            except socket.gaierror as error:
                if time.monotonic() > give_up:
                    raise OSError(f"can't resolve the router's name {host}: {error}") from None
            time.sleep(LOOKUP_RETRY_S)
