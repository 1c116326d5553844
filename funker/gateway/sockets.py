"""Opens the gateway's listening sockets, and limits the number of connections."""

from __future__ import annotations

import contextlib
import os
import resource
import socket

from funker.protocol.errors import FunkerError
from funker.spec.parse.values import parse_address

#: Bytes that the kernel takes although it can't send them yet. By default it takes megabytes, and
#: then nothing for a minute, so that a slow client looks like a client that reads nothing.
UNSENT = 128 * 1024
_TCP_NOTSENT_LOWAT = 25  # Python names this option since 3.12
#: Seconds of silence after which the kernel asks whether the client is still there. Routers and
#: firewalls on the way forget a silent WebSocket after some minutes.
SILENT_S = 60
#: Connections at a time. Further ones are closed at once.
MOST = 20_000
#: File descriptors reserved for other purposes than clients.
RESERVED_DESCRIPTORS = 100


def max_connections() -> int:
    """Let the process open as many files as it may, and return the number left for clients."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        soft = hard
    return MOST if soft == resource.RLIM_INFINITY else min(MOST, soft - RESERVED_DESCRIPTORS)


def open_listener(text: str, field: str = "FUNKER_HTTP") -> socket.socket:
    """Open the socket that `text` names. Accepted connections inherit its options."""
    listener = _opened(text, field)
    listener.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, SILENT_S)
    return listener


def _opened(text: str, field: str) -> socket.socket:
    if text.startswith("fd:"):
        return socket.socket(fileno=int(text.removeprefix("fd:")))
    host, port = parse_address(text, field=field)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        made = socket.create_server((host, port), family=family)
    except OSError as error:
        raise FunkerError(
            f"can't listen at {text}: {os.strerror(error.errno) if error.errno else error}",
            hint=f"Stop the program that uses the port, or choose another one with {field}.",
        ) from None
    # Only a socket created from a descriptor has `proto` set to TCP, and asyncio disables Nagle's
    # algorithm only then. Otherwise each answer would take 40 ms longer.
    return socket.socket(fileno=made.detach())
