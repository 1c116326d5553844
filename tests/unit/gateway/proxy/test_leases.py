"""What happens to a WebSocket or a long-running response when the router ends its lease."""

from __future__ import annotations

import asyncio
import socket

import pytest

from funker.client.call_encoding import request
from funker.gateway.proxy.leases import Lease
from funker.gateway.proxy.upstream import UpstreamAddress, connect


@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_connection_ends_with_its_server_and_not_with_the_router(is_lost: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        visit = Lease(request("web", b""), None)  # type: ignore[arg-type]
        visit.address = UpstreamAddress(*server.getsockname(), b"")
        visit.connection = connection = await connect(visit.address)
        lost = asyncio.get_running_loop().create_future()
        connection.connection_lost = lost.set_result
        if is_lost:
            server.close()
        await visit.abort_if_unreachable()
        assert connection.transport.is_closing() is is_lost
        connection.transport.abort()
        await lost
