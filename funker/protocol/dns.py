"""A minimal DNS client (RFC 1035) for looking up containers in Docker's embedded DNS server.

The system resolver is unsuitable: a reverse lookup of the container's own address returns the
container ID from /etc/hosts, and a lookup of an unknown name can block for seconds.
"""

from __future__ import annotations

import os
import socket
import struct
import time
from collections.abc import Iterator, Sequence

#: The address of Docker's DNS server in every container on a user-defined network.
SERVER = "127.0.0.11"
#: Timeout for reverse lookups. Docker responds within a millisecond unless it forwards the query.
REVERSE_LOOKUP_TIMEOUT_S = 1.0
#: Timeout for forward lookups. Short, because every call to an unknown name waits this long.
LOOKUP_TIMEOUT_S = 0.1
#: How long a new task waits for its DNS name. The engine registers the name only after the
#: container has started and is healthy.
REGISTRATION_TIMEOUT_S = 10.0
#: Delay between lookups while a new task waits for its DNS name.
REGISTRATION_POLL_INTERVAL_S = 0.02

#: The DNS record type of an IPv4 address.
_A = 1
#: The DNS record type of a reverse lookup.
_PTR = 12
#: The DNS class "Internet".
_IN = 1
#: The exceptions raised when parsing a truncated or malformed response.
_PARSE_ERRORS = (IndexError, ValueError, struct.error)
#: The RD bit in the flags of a query's header.
_RECURSION_DESIRED = 0x0100


def container_name() -> str:
    """Return this container's DNS name: `service.slot.task.network`, or `container.network`.

    Empty if Docker's DNS is unavailable, as on the default bridge network or outside a container.
    """
    try:
        return (
            reverse_lookup(socket.gethostbyname(socket.gethostname())) if _uses_docker_dns() else ""
        )
    except (OSError, UnicodeError):  # UnicodeError if the hostname isn't a valid DNS name
        return ""


def wait_for_container_name() -> str:
    """Return `container_name()`, waiting for a newly started container to be registered."""
    deadline = time.monotonic() + REGISTRATION_TIMEOUT_S
    while not (name := container_name()) and _uses_docker_dns() and time.monotonic() < deadline:
        time.sleep(REGISTRATION_POLL_INTERVAL_S)
    return name


def container_service() -> str:
    """Return the name of this container's swarm service, or an empty string if it has none."""
    service, _, task = container_name().partition(".")
    return service if task.count(".") > 1 else ""


def addresses(name: str, *, server: str = SERVER, port: int = 53) -> list[str]:
    """Return the IPv4 addresses of `name`. Empty if the name is unknown or the lookup fails."""
    return look_up(name, server=server, port=port) or []


def look_up(name: str, *, server: str = SERVER, port: int = 53) -> list[str] | None:
    """Return the IPv4 addresses of `name`, or None if the lookup fails or times out."""
    try:
        labels = name.encode("ascii").split(b".")
        if not _uses_docker_dns() or not all(0 < len(label) < 64 for label in labels):
            return []
        response, offset = _query(labels, _A, LOOKUP_TIMEOUT_S, server, port)
        return [
            socket.inet_ntoa(response[begin:end])
            for kind, begin, end in _records(response, offset)
            if kind == _A
        ]
    except UnicodeError:
        return []
    except (OSError, *_PARSE_ERRORS):
        return None


def _uses_docker_dns() -> bool:
    try:
        with open("/etc/resolv.conf", encoding="utf-8") as file:
            return SERVER in file.read()
    except (OSError, UnicodeError):
        return False


def reverse_lookup(address: str, *, server: str = SERVER, port: int = 53) -> str:
    """Return the name of an IPv4 address, or "". Raises `OSError`, including on timeout."""
    labels = [label.encode() for label in (*reversed(address.split(".")), "in-addr", "arpa")]
    response, offset = _query(labels, _PTR, REVERSE_LOOKUP_TIMEOUT_S, server, port)
    return _first_name(response, offset)


def _query(
    labels: Sequence[bytes], kind: int, timeout_s: float, server: str, port: int
) -> tuple[bytes, int]:
    """Send a query. Return the response, empty if its id differs, and the offset of its records."""
    query_id = os.urandom(2)
    name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(timeout_s)
        sock.connect((server, port))
        header = query_id + struct.pack(">5H", _RECURSION_DESIRED, 1, 0, 0, 0)
        sock.send(header + name + struct.pack(">2H", kind, _IN))
        response = sock.recv(512)
    return response if response[:2] == query_id else b"", 12 + len(name) + 4


def _records(response: bytes, offset: int) -> Iterator[tuple[int, int, int]]:
    """Yield each record's type and data offsets (start, end). Raises one of `_PARSE_ERRORS`."""
    (count,) = struct.unpack_from(">H", response, 6)
    for _ in range(count):
        # The record's name is either a 2-byte compression pointer or a full name.
        offset = offset + 2 if response[offset] >= 0xC0 else response.index(b"\0", offset) + 1
        kind, _, _, size = struct.unpack_from(">2HIH", response, offset)
        yield kind, offset + 10, (offset := offset + 10 + size)


def _first_name(response: bytes, offset: int) -> str:
    """Return the name in the first record, or an empty string unless that is a PTR record."""
    try:
        kind, begin, _ = next(_records(response, offset), (0, 0, 0))
        return _read_name(response, begin) if kind == _PTR else ""
    except _PARSE_ERRORS:
        return ""


def _read_name(response: bytes, offset: int) -> str:
    labels: list[str] = []
    for _ in range(64):  # more than any real name needs; guards against pointer loops
        length = response[offset]
        if length == 0:
            break
        if length >= 0xC0:  # a compression pointer to the rest of the name
            offset = struct.unpack_from(">H", response, offset)[0] & 0x3FFF
        else:
            labels.append(response[offset + 1 : offset + 1 + length].decode("ascii", "replace"))
            offset += 1 + length
    return ".".join(labels)
