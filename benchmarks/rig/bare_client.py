"""A client with minimal overhead: large bodies and WebSocket messages over a bare socket."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from urllib.parse import urlsplit

BUFFER = bytearray(1 << 20)
#: Timeout of each socket operation.
SOCKET_TIMEOUT_S = 30.0


@contextlib.contextmanager
def open_request(method: str, url: str, *headers: str) -> Iterator[socket.socket]:
    """Send the head of a request, and yield the connection."""
    address = urlsplit(url)
    target = f"{address.path or '/'}?{address.query}"
    lines = [f"{method} {target} HTTP/1.1", f"Host: {address.netloc}", *headers]
    with socket.create_connection(
        (address.hostname, address.port or 80), SOCKET_TIMEOUT_S
    ) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall("\r\n".join([*lines, "", ""]).encode())
        yield connection


def download(url: str, length: int) -> float:
    """Receive a response with a body of this length. Returns the seconds."""
    began = time.perf_counter()
    with open_request("GET", url) as connection:
        left = length - len(_head(connection, b"200"))
        while left:
            received = connection.recv_into(BUFFER, min(left, len(BUFFER)))
            if not received:
                raise ConnectionError(f"{url} ends {left} bytes too early")
            left -= received
    return time.perf_counter() - began


def upload(url: str, length: int) -> float:
    """Send a body of this length, a multiple of 1 MiB. Returns the seconds."""
    began = time.perf_counter()
    with open_request("PUT", url, f"Content-Length: {length}") as connection:
        for _ in range(length // len(BUFFER)):
            connection.sendall(BUFFER)
        response = _head(connection, b"200")
        expected = str(length).encode()
        while len(response) < len(expected) and (data := connection.recv(len(BUFFER))):
            response += data
        if response != expected:
            raise ConnectionError(f"{url} received {response!r} bytes of {length}")
    return time.perf_counter() - began


def echoes(url: str, number: int) -> list[float]:
    """Exchange so many messages over a WebSocket, one at a time. Returns each one's time in ms."""
    key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="
    upgrade = ("Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", key)
    times = []
    with open_request("GET", url, *upgrade) as connection:
        _head(connection, b"101")
        # A short text: masked by zeros on the way there, unmasked on the way back.
        sent, expected = b"\x81\x85\0\0\0\0hello", b"\x81\x05hello"
        for _ in range(number):
            began = time.perf_counter()
            connection.sendall(sent)
            if (response := connection.recv(len(BUFFER))) != expected:
                raise ConnectionError(f"{url} sent {response!r}")
            times.append((time.perf_counter() - began) * 1000)
    return times


def _head(connection: socket.socket, status: bytes) -> bytes:
    """Receive a response's head, and return the beginning of its body."""
    received = b""
    while b"\r\n\r\n" not in received:
        data = connection.recv(1 << 16)
        received += data
        if not data or not b"HTTP/1.1 ".startswith(received[:9]):
            raise ConnectionError(f"no response: {received!r}")
    if not received.startswith(b"HTTP/1.1 " + status):
        raise ConnectionError(f"not {status.decode()}: {received[:1000]!r}")
    return received.partition(b"\r\n\r\n")[2]
