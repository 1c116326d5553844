"""A standby router: forwarding connections to the active router, and probing it."""

from __future__ import annotations

import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from funker.protocol.router_discovery import first_listening
from funker.router.failover.standby import Forwarder
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

STANDBY_HOST, ACTIVE_HOST = "127.0.0.1", "127.0.0.2"


@pytest.fixture
def port() -> Iterator[int]:
    """The port of a router at `THERE` that echoes its input."""

    class Echo(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(self.rfile.readline())

    with socketserver.ThreadingTCPServer((ACTIVE_HOST, free_port()), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_address[1]
        server.shutdown()


def test_clients_of_a_standby_reach_the_active_router(port: int) -> None:
    with Forwarder(STANDBY_HOST, port) as forwarder:
        forwarder.forward_to(ACTIVE_HOST)
        with socket.create_connection((STANDBY_HOST, port), timeout=WAIT_TIMEOUT_S) as client:
            client.sendall(b"ping\n")
            assert client.makefile("rb").read() == b"ping\n"
    assert first_listening([STANDBY_HOST], port) == "", "the port is free for the router itself"


def test_connections_are_held_without_an_active_router_and_closed_when_one_appears(
    port: int,
) -> None:
    with Forwarder(STANDBY_HOST, port) as forwarder:
        forwarder.forward_to("")
        with socket.create_connection((STANDBY_HOST, port), timeout=WAIT_TIMEOUT_S) as client:
            until(lambda: forwarder.held, "the connection")
            forwarder.forward_to(ACTIVE_HOST)
            assert client.recv(1) == b""


def test_a_standby_holds_connections_while_the_active_router_is_unreachable(port: int) -> None:
    """A client that is disconnected again and again concludes that the router has another key."""
    with Forwarder(STANDBY_HOST, port) as forwarder:
        forwarder.forward_to("127.0.0.3")
        with socket.create_connection((STANDBY_HOST, port), timeout=0.5) as client:
            with pytest.raises(TimeoutError):
                client.recv(1)
            client.settimeout(WAIT_TIMEOUT_S)
            forwarder.forward_to(ACTIVE_HOST)
            assert client.recv(1) == b""


def test_of_several_addresses_the_first_that_listens_is_chosen(port: int) -> None:
    assert first_listening([STANDBY_HOST, ACTIVE_HOST], port) == ACTIVE_HOST
    assert first_listening([STANDBY_HOST], port) == ""


def test_a_lone_router_doesnt_load_the_standby_module() -> None:
    """Loading the module would delay each start, and calls wait for a start."""
    command = [sys.executable, "-c", "import sys, funker.router.server; print(*sys.modules)"]
    loaded = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert not {"asyncio", "funker.router.failover.standby", "funker.protocol.router_discovery"} & {
        *loaded
    }
