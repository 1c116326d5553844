"""Finds the active router when there are several. The others are standbys.

If the router's name has at most one address, ZeroMQ resolves it itself on each connection attempt.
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

#: Timeout for probing a router's port. The address of a dead node never responds.
_PROBE_TIMEOUT_S = 0.2
#: Number of router addresses that a client remembers. Each router restart adds one.
_MAX_REMEMBERED_ADDRESSES = 8


def select_router(host: str, port: int, seen: list[str]) -> str:
    """Return the address of the router to connect to.

    Prefers the active router, then one that accepts connections, then a random one. Returns an
    empty string, leaving resolution to ZeroMQ, if no active router is found and the name has fewer
    than two addresses.

    `seen` accumulates the addresses from lookups that returned several routers. After a node
    failure, DNS may list only the dead node's router, and omit that of a node which is too
    overloaded to announce its containers.
    """
    resolved = dns.addresses(host)
    if len(resolved) > 1:
        seen[:] = [*(address for address in seen if address not in resolved), *resolved][
            -_MAX_REMEMBERED_ADDRESSES:
        ]
    # Only the active router listens on the control port.
    active = first_listening({*resolved, *seen}, CONTROL_PORT) if seen else ""
    if active or len(resolved) < 2:
        return active
    return first_listening(resolved, port) or random.choice(resolved)  # noqa: S311 - not a secret


def first_listening(addresses: Iterable[str], port: int) -> str:
    """Return the first address that accepts a connection in time, or an empty string."""
    with contextlib.closing(probe_ports(addresses, port, _PROBE_TIMEOUT_S)) as probes:
        return next((probe.address for probe in probes if probe.is_open), "")


class PortProbe(NamedTuple):
    """The result of a TCP connection attempt that was accepted or refused."""

    address: str
    is_open: bool
    #: This machine's address on the same network.
    local_address: str


def probe_ports(addresses: Iterable[str], port: int, timeout_s: float) -> Generator[PortProbe]:
    """Connect to all addresses concurrently, and yield the results until `timeout_s` has passed."""
    import selectors  # lazy: most callers have a single router, and start faster without it

    deadline = time.monotonic() + timeout_s
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for address in addresses:
            sock = stack.enter_context(socket.socket())
            sock.setblocking(False)
            sock.connect_ex((address, port))
            selector.register(sock, selectors.EVENT_WRITE, address)
        while selector.get_map():
            # Checked before `select`, so that responses still count if this process was stalled.
            is_late = time.monotonic() >= deadline
            ready = selector.select(max(0.0, deadline - time.monotonic()))
            for key, _ in ready:
                sock = key.fileobj  # type: ignore[assignment]
                selector.unregister(sock)
                error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if error in (0, errno.ECONNREFUSED):  # otherwise the address is unreachable
                    yield PortProbe(str(key.data), error == 0, sock.getsockname()[0])
            if is_late and not ready:
                return
