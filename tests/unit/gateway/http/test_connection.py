"""The lifetime of a client connection's objects."""

from __future__ import annotations

import asyncio
import gc
import weakref
from collections.abc import Iterator

import pytest

from funker.gateway.http.connection import (
    ClientConnection,
    IncomingRequest,
    RequestHandler,
    ServerState,
)


class IdleTransport(asyncio.Transport):
    def is_closing(self) -> bool:
        return False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        pass


class NoContentHandler(RequestHandler):
    def __init__(self, request: IncomingRequest) -> None:
        self._request = request

    def start(self) -> None:
        pass

    def on_body(self) -> None:
        if self._request.is_body_complete:
            self._request.end_response(self._request.begin_response(204, []))


@pytest.fixture
def without_garbage_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("without_garbage_collection")
@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"", id="no request"),
        pytest.param(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", id="complete request"),
        pytest.param(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nab", id="upload"),
    ],
)
def test_a_closed_connection_is_freed_without_a_garbage_collection(data: bytes) -> None:
    connection = ClientConnection(ServerState(NoContentHandler, max_connections=1))
    connection.connection_made(IdleTransport())
    connection.data_received(data)
    connection.connection_lost(None)
    reference = weakref.ref(connection)
    del connection
    assert reference() is None
