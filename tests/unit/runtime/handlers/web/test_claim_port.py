"""Replicas on one machine reserve different ports for their servers."""

from __future__ import annotations

import socket

import pytest

from funker_runtime.handlers.web.server_handler import _claim_port
from tests.ports import free_port


def test_a_replica_never_listens_on_a_port_that_another_has_reserved(monkeypatch):
    """Even a brief check would make the other replica's server fail, if it started just then."""
    reserved, first_lock = _claim_port(free_port())
    checked_ports = []
    create_server = socket.create_server

    def record_port(address):
        checked_ports.append(address[1])
        return create_server(address)

    monkeypatch.setattr(socket, "create_server", record_port)
    port, second_lock = _claim_port(reserved)
    with first_lock, second_lock:
        assert port != reserved
        assert checked_ports == [port]


@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.0.2"])
def test_a_port_that_another_program_uses_can_be_reserved_once_it_is_free(address):
    preferred = free_port()
    with socket.create_server((address, preferred)):
        other_port, first_lock = _claim_port(preferred)
    port, second_lock = _claim_port(preferred)
    with first_lock, second_lock:
        assert other_port != preferred
        assert port == preferred
