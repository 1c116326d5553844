"""The gateway's listening socket: address validation and TCP_NODELAY."""

from __future__ import annotations

import socket

import pytest

from funker.gateway.sockets import open_listener
from funker.protocol.errors import FunkerError
from tests.ports import free_port


def test_answers_are_sent_without_nagle_s_delay() -> None:
    port = free_port()
    with open_listener(f"127.0.0.1:{port}") as listener:
        assert listener.proto == socket.IPPROTO_TCP  # otherwise asyncio leaves Nagle's algorithm on
        with pytest.raises(FunkerError, match=r"can't listen at .*: Address already in use"):
            open_listener(f"127.0.0.1:{port}")


def test_an_invalid_address_is_refused() -> None:
    with pytest.raises(FunkerError, match="FUNKER_HTTP"):
        open_listener("http")
