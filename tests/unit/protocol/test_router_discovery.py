"""Discovering the active router among several."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import pytest

from funker.protocol import dns, router_discovery
from funker.protocol.router_discovery import select_router
from tests.ports import free_port

DEAD, STANDBY, SERVING = "127.0.0.2", "127.0.0.3", "127.0.0.4"


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """The routers' port. `SERVING` also has the control port open."""
    port, control = free_port(), free_port()
    monkeypatch.setattr(router_discovery, "CONTROL_PORT", control)
    with (
        socket.create_server((STANDBY, port)),
        socket.create_server((SERVING, port)),
        socket.create_server((SERVING, control)),
    ):
        yield port


@pytest.fixture
def set_dns_addresses(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Set the addresses that Docker's DNS gives."""

    def set_addresses(*addresses: str) -> None:
        monkeypatch.setattr(dns, "addresses", lambda _: [*addresses])

    return set_addresses


def test_the_active_router_is_chosen(port: int, set_dns_addresses: Callable[..., None]) -> None:
    set_dns_addresses(DEAD, STANDBY, SERVING)
    assert select_router("routers", port, []) == SERVING
    set_dns_addresses(DEAD, STANDBY)
    assert select_router("routers", port, []) == STANDBY


def test_a_active_router_is_found_though_dns_names_only_the_dead_one(
    port: int, set_dns_addresses: Callable[..., None]
) -> None:
    seen: list[str] = []
    set_dns_addresses(DEAD, SERVING)
    select_router("routers", port, seen)
    for addresses in ([DEAD], [], [DEAD, STANDBY]):
        set_dns_addresses(*addresses)
        assert select_router("routers", port, seen) == SERVING


def test_a_lone_router_is_left_to_zeromq(port: int, set_dns_addresses: Callable[..., None]) -> None:
    for address in (DEAD, SERVING):
        set_dns_addresses(address)
        assert select_router("routers", port, []) == ""
