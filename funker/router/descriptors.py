"""Finds the descriptors that libzmq holds for a bound endpoint. Linux only.

libzmq's thread may close a descriptor at any moment, so these functions never close or change one.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import socket


def closed_by_peer(endpoint: str) -> set[int]:
    """Return the open descriptors of connections that have ended. Raises `OSError`."""
    poll = select.poll()
    for fd in _open_descriptors():
        poll.register(fd, select.POLLRDHUP)
    return {fd for fd, _ in poll.poll(0) if _is_bound_to(fd, endpoint, listening=False)}


def duplicate_listening_socket(endpoint: str) -> int:
    """Return a new descriptor for the socket that accepts connections. Raises `OSError`."""
    for fd in _open_descriptors():
        if _is_bound_to(fd, endpoint, listening=True):
            return os.dup(fd)
    raise OSError(errno.ENOENT, "no socket listens there")


def _open_descriptors() -> list[int]:
    return list(map(int, os.listdir("/proc/self/fd")))  # noqa: PTH208 - pathlib is much slower


def _is_bound_to(fd: int, endpoint: str, *, listening: bool) -> bool:
    with contextlib.suppress(OSError):  # not a socket, or closed meanwhile
        sock = socket.socket(fileno=fd)
        try:
            accepts = bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))
            return accepts == listening and _is_address_of(endpoint, sock.getsockname())
        finally:
            sock.detach()
    return False


def _is_address_of(endpoint: str, address: tuple[str, int] | str | bytes) -> bool:
    if isinstance(address, tuple):  # only the port counts, because the host may be a wildcard
        return endpoint.startswith("tcp://") and endpoint.endswith(f":{address[1]}")
    # ZeroMQ writes the leading NUL of an abstract address as "@".
    return endpoint == "ipc://" + os.fsdecode(address).replace("\0", "@", 1)
