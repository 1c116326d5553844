"""Finds where this worker's server listens, and whether a port belongs to another program."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

#: The TCP state LISTEN in /proc/net/tcp.
_TCP_LISTEN = "0A"
#: The first 12 bytes of an IPv4-mapped IPv6 address, such as ::ffff:127.0.0.1.
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"


def may_be_ours(port: int) -> bool:
    """Return whether a process of this session listens on the port. True if unknown."""
    listeners = {name for name, _, listen_port in listening_sockets() if listen_port == port}
    # If there are none, the tables are unreadable or belong to another network namespace.
    return not listeners or any(name is None or name in listeners for name in _open_files())


def our_addresses() -> list[tuple[str, int]]:
    """Return the hosts and ports on which processes of this session listen."""
    open_files = {*_open_files()}
    return sorted({(host, port) for name, host, port in listening_sockets() if name in open_files})


def exposed_addresses(port: int) -> list[tuple[str, int]]:
    """Return the hosts and ports beyond loopback on which a server with this port listens.

    Its other ports count, too, because it may be a proxy in front of the app.
    """
    open_files = {*_open_files()}
    listeners = [*listening_sockets()]
    ours = {(host, number) for name, host, number in listeners if name in open_files}
    if all(number != port for _, number in ours):  # its process is inaccessible
        ours |= {(host, number) for _, host, number in listeners if number == port}
    return sorted(pair for pair in ours if not (pair[0].startswith("127.") or pair[0] == "::1"))


def is_on_all_addresses(port: int) -> bool:
    """Return whether the port has listeners, and none of them is bound to a single address."""
    hosts = {host for _, host, listen_port in listening_sockets() if listen_port == port}
    return bool(hosts) and hosts <= {"0.0.0.0", "::"}  # noqa: S104


def _open_files() -> Iterator[str | None]:
    """Yield the names of this session's open files, and None for each inaccessible process."""
    session = os.getsid(0)
    for entry in filter(str.isdecimal, os.listdir("/proc")):  # noqa: PTH208 - pathlib costs 5 ms
        try:
            is_ours = os.getsid(int(entry)) == session
            descriptors = os.listdir(f"/proc/{entry}/fd") if is_ours else []  # noqa: PTH208
        except (ProcessLookupError, FileNotFoundError):
            continue
        except OSError:
            yield None
            continue
        for descriptor in descriptors:
            try:
                yield os.readlink(f"/proc/{entry}/fd/{descriptor}")  # noqa: PTH115
            except OSError:  # closed meanwhile
                continue


def listening_sockets() -> Iterator[tuple[str, str, int]]:
    """Yield each listening socket's name in /proc/PID/fd, with its host and port."""
    for table, family in (("/proc/net/tcp", socket.AF_INET), ("/proc/net/tcp6", socket.AF_INET6)):
        try:
            with open(table) as lines:
                rows = [line.split() for line in lines][1:]
        except OSError:
            continue
        for row in (row for row in rows if row[3] == _TCP_LISTEN):
            host, _, port = row[1].partition(":")
            # The kernel prints each 32-bit word in host byte order.
            words = [
                struct.pack("I", int(host[offset : offset + 8], 16))
                for offset in range(0, len(host), 8)
            ]
            address = b"".join(words)
            if address.startswith(_IPV4_MAPPED_PREFIX):  # as Java and gRPC listen on IPv4
                host = socket.inet_ntoa(address[-4:])
            else:
                host = socket.inet_ntop(family, address)
            yield f"socket:[{row[9]}]", host, int(port, 16)
