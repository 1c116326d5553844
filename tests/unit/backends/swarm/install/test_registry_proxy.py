"""The proxy for the built-in registry, defined in compose.registry.yaml."""

from __future__ import annotations

import functools
import socket
import socketserver
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker import packaged
from funker.backends.swarm.install import compose
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S


@pytest.fixture
def registry() -> Iterator[tuple[str, int]]:
    """The address of a server that responds with «hello» and its input."""

    class Echo(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(b"hello " + self.rfile.readline())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_address
        server.shutdown()


@pytest.mark.parametrize(
    ("gateway", "expected"), [("127.0.0.1", b"hello you\n"), ("127.0.0.2", b"")]
)
def test_the_registry_proxy_serves_only_its_own_node(
    registry: tuple[str, int], gateway: str, expected: bytes, tmp_path: Path
) -> None:
    """Runs the program from the stack file, with addresses of this machine."""
    stack = compose.load([packaged.text("compose.registry.yaml")], {})
    program = stack["services"]["registry-door"]["entrypoint"][2]
    routes = tmp_path / "route"
    number = struct.unpack("<L", socket.inet_aton(gateway))[0]
    routes.write_text(f"Iface Destination Gateway\neth0 00000000 {number:08X}\n")
    port = free_port()
    for old, new in {
        "/proc/net/route": str(routes),
        '"registry", 5000': f'"127.0.0.1", {registry[1]}',
        '"0.0.0.0", 5000': f'"127.0.0.1", {port}',
    }.items():
        assert program.count(old) == 1
        program = program.replace(old, new)
    with subprocess.Popen([sys.executable, "-c", program]) as process:
        try:
            with connect_when_listening(port) as connection:
                connection.sendall(b"you\n")
                received = b"".join(iter(functools.partial(connection.recv, 99), b""))
        except ConnectionError:
            received = b""
        finally:
            process.terminate()
    assert received == expected


def connect_when_listening(port: int) -> socket.socket:
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port), timeout=WAIT_TIMEOUT_S)
        except ConnectionRefusedError:
            assert time.monotonic() < deadline
            time.sleep(0.02)  # no event tells when the forwarder listens
