"""The gateway process: its listening socket, and periodic garbage collection."""

from __future__ import annotations

import asyncio
import gc
import socket
import weakref

import pytest

from funker.gateway import server
from funker.gateway.sockets import open_listener
from funker.protocol.errors import FunkerError
from tests.ports import free_port


def test_the_listener_is_a_tcp_socket_and_a_port_in_use_is_an_error() -> None:
    port = free_port()
    with open_listener(f"127.0.0.1:{port}") as listener:
        assert listener.proto == socket.IPPROTO_TCP  # otherwise asyncio leaves Nagle's algorithm on
        with pytest.raises(FunkerError, match=r"can't listen at .*: Address already in use"):
            open_listener(f"127.0.0.1:{port}")


def test_an_invalid_address_is_refused() -> None:
    with pytest.raises(FunkerError, match="FUNKER_HTTP"):
        open_listener("http")


async def test_cycles_are_collected_without_further_allocations(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "GC_INTERVAL_S", 0.0)
    is_freed = asyncio.Event()
    error = Exception()
    error.__cause__ = cause = FunkerError("a cycle")
    cause.__cause__ = error
    weakref.finalize(cause, is_freed.set)
    gc.collect()  # moves the cycle to the oldest generation
    del error, cause
    gc_task = asyncio.create_task(server._collect_garbage_periodically())
    try:
        await asyncio.wait_for(is_freed.wait(), 10)
    finally:
        gc_task.cancel()
