"""The endpoint that Caddy queries before it gets a certificate for a host name (on-demand TLS)."""

from __future__ import annotations

import socket
from collections.abc import Callable

import pytest

from tests.integration.client.conftest import Hub
from tests.integration.gateway.conftest import Gateway, report
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S, until


@pytest.fixture
def ask(hub: Hub, start: Callable[..., Gateway]) -> Callable[[str], int]:
    """Send the first line of a request, and return the status of the answer."""
    port = free_port()
    start(FUNKER_CADDY_QUESTIONS=f"127.0.0.1:{port}")

    def ask(line: str) -> int:
        with socket.create_connection(("127.0.0.1", port), timeout=SHORT_TIMEOUT_S) as connection:
            connection.sendall(f"{line} HTTP/1.1\r\nhost: gateway\r\n\r\n".encode())
            with connection.makefile("rb") as answer:
                return int(answer.read().split()[1])

    return ask


def test_host_names_of_functions_get_certificates(hub: Hub, ask: Callable[[str], int]) -> None:
    report(hub, shop={"http": {"public": True, "host": "shop.example"}}, add={})
    until(lambda: ask("GET /?domain=shop.example") == 200, within=30)
    assert ask("GET /?domain=SHOP.example") == 200
    assert ask("GET /?domain=add.localhost") == ask("GET /?domain=localhost") == 200
    for name in ("add", "other.localhost", "a.shop.example", "example", "10.0.0.1"):
        assert ask(f"GET /?domain={name}") == 404


@pytest.mark.parametrize("line", ["GET /", "GET /function/add", "POST /?domain=localhost", "x"])
def test_the_port_answers_nothing_else(ask: Callable[[str], int], line: str) -> None:
    assert ask(line) == 400
