"""Opens the gateway's listening sockets, and limits the number of connections."""

from __future__ import annotations

import os
import socket

from funker.protocol.errors import FunkerError
from funker.spec.parse.values import parse_address
from funker.util import open_files

#: Limit on unsent bytes in the kernel's send buffer (`TCP_NOTSENT_LOWAT`). By default the kernel
#: accepts megabytes and then nothing for a minute, which makes a slow client look stalled.
MAX_UNSENT_BYTES = 128 * 1024
_TCP_NOTSENT_LOWAT = 25  # the `socket` module of some builds lacks this
#: TCP keepalive idle time (`TCP_KEEPIDLE`). Without keepalive probes, NAT routers and firewalls
#: drop an idle WebSocket after a few minutes.
TCP_KEEPALIVE_IDLE_S = 60
#: Maximum concurrent connections per process. Further connections are closed immediately.
MAX_CONNECTIONS = 20_000
#: File descriptors that aren't available for client connections.
RESERVED_DESCRIPTORS = 100


def max_connections() -> int:
    """Raise the limit on open files to its maximum, and return how many connections it allows."""
    return min(MAX_CONNECTIONS, open_files.raise_limit() - RESERVED_DESCRIPTORS)


def open_listener(address: str, field: str = "FUNKER_HTTP") -> socket.socket:
    """Listen on `[HOST:]PORT` or `fd:N`. Accepted connections inherit the socket's options."""
    listener = _open_socket(address, field)
    listener.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, TCP_KEEPALIVE_IDLE_S)
    return listener


def _open_socket(address: str, field: str) -> socket.socket:
    if address.startswith("fd:"):
        return socket.socket(fileno=int(address.removeprefix("fd:")))
    host, port = parse_address(address, field=field)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.create_server((host, port), family=family)
    except OSError as error:
        raise FunkerError(
            f"can't listen at {address}: {os.strerror(error.errno) if error.errno else error}",
            hint=f"Stop the program that uses the port, or choose another one with {field}.",
        ) from None
    # Only a socket created from a descriptor has `proto` set to TCP, and asyncio disables Nagle's
    # algorithm only then. Otherwise each response would take 40 ms longer.
    return socket.socket(fileno=listener.detach())
