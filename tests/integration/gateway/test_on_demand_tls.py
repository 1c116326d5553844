"""The endpoint that Caddy queries before it gets a certificate for a host name (on-demand TLS)."""

from __future__ import annotations

import socket
from collections.abc import Callable

import pytest

from tests.integration.client.conftest import RouterProcess
from tests.integration.gateway.conftest import Gateway, send_catalogue
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S, until


@pytest.fixture
def request_status(
    router: RouterProcess, start_gateway: Callable[..., Gateway]
) -> Callable[[str], int]:
    """Send the first line of a request, and return the status of the response."""
    port = free_port()
    start_gateway(FUNKER_CADDY_QUESTIONS=f"127.0.0.1:{port}")

    def request_status(line: str) -> int:
        with socket.create_connection(("127.0.0.1", port), timeout=SHORT_TIMEOUT_S) as connection:
            connection.sendall(f"{line} HTTP/1.1\r\nhost: gateway\r\n\r\n".encode())
            with connection.makefile("rb") as response:
                return int(response.read().split()[1])

    return request_status


def test_host_names_of_functions_get_certificates(
    router: RouterProcess, request_status: Callable[[str], int]
) -> None:
    send_catalogue(router, shop={"http": {"public": True, "host": "shop.example"}}, add={})
    until(lambda: request_status("GET /?domain=shop.example") == 200, within=30)
    assert request_status("GET /?domain=SHOP.example") == 200
    assert (
        request_status("GET /?domain=add.localhost")
        == request_status("GET /?domain=localhost")
        == 200
    )
    for name in ("add", "other.localhost", "a.shop.example", "example", "10.0.0.1"):
        assert request_status(f"GET /?domain={name}") == 404


@pytest.mark.parametrize("line", ["GET /", "GET /function/add", "POST /?domain=localhost", "x"])
def test_the_port_refuses_all_other_requests(
    request_status: Callable[[str], int], line: str
) -> None:
    assert request_status(line) == 400
