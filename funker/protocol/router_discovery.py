"""Chooses the router that serves, if there are several. The others are on standby.

If the router's name has one address or none, ZeroMQ looks the name up itself, for each try.
"""

from __future__ import annotations

import contextlib
import errno
import random
import socket
import time
from collections.abc import Generator, Iterable
from typing import NamedTuple

from funker.protocol import dns
from funker.protocol.key_files import CONTROL_PORT

#: Seconds to connect to a router. The address of a dead node never answers.
_PATIENCE_S = 0.2
#: How many addresses a client remembers. Each restart of a router adds one.
_MOST = 8


def chosen(host: str, port: int, seen: list[str]) -> str:
    """Return the address of the router that serves, or else of one that accepts connections, or of
    any. Empty: only ZeroMQ can tell, because the name has fewer than two addresses.

    `seen` has the addresses of earlier look-ups, if there were several routers. After the loss of a
    node, DNS may name that node's router alone, and leave out the router of a node that is too busy
    to vouch for its containers.
    """
    found = dns.addresses(host)
    if len(found) > 1:
        seen[:] = [*(address for address in seen if address not in found), *found][-_MOST:]
    # Only the router that serves listens for the reconciler.
    serving = first_listening({*found, *seen}, CONTROL_PORT) if seen else ""
    if serving or len(found) < 2:
        return serving
    return first_listening(found, port) or random.choice(found)  # noqa: S311 - not a secret


def first_listening(addresses: Iterable[str], port: int) -> str:
    """Return the first address that accepts a connection in time. Empty: none."""
    with contextlib.closing(replies(addresses, port, _PATIENCE_S)) as found:
        return next((reply.address for reply in found if reply.is_open), "")


class NodeReply(NamedTuple):
    """The response of a node to a TCP connection."""

    address: str
    is_open: bool
    #: This machine's own address on the same network.
    own: str


def replies(addresses: Iterable[str], port: int, patience_s: float) -> Generator[NodeReply]:
    """Connect to all addresses at once, and yield the responses until `patience_s` has passed."""
    import selectors  # most callers have no choice of routers, and start faster without

    until = time.monotonic() + patience_s
    with contextlib.ExitStack() as opened, selectors.DefaultSelector() as selector:
        for address in addresses:
            sock = opened.enter_context(socket.socket())
            sock.setblocking(False)
            sock.connect_ex((address, port))
            selector.register(sock, selectors.EVENT_WRITE, address)
        while selector.get_map():
            # Taken before `select`, so that responses still count if this process was held up.
            is_late = time.monotonic() >= until
            ready = selector.select(max(0.0, until - time.monotonic()))
            for key, _ in ready:
                sock = key.fileobj  # type: ignore[assignment]
                selector.unregister(sock)
                error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if error in (0, errno.ECONNREFUSED):  # else no node has this address
                    yield NodeReply(str(key.data), error == 0, sock.getsockname()[0])
            if is_late and not ready:
                return
