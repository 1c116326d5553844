"""A gateway that shuts down waits longer for its requests only while another one serves."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket

import pytest

from funker.gateway import other_gateways
from funker.gateway.http import listener
from funker.gateway.http.connection import RequestHandler
from funker.gateway.http.listener import Listener
from funker.protocol import dns

READY, UNREADY = b"HTTP/1.1 200 OK\r\n\r\n", b"HTTP/1.1 503 Service Unavailable\r\n\r\n"
#: Connections to any loopback address come from this one.
OWN = "127.0.0.1"
#: What the gateway at each address responds. Nothing listens at 127.0.0.9.
RESPONSES = {OWN: READY, "127.0.0.2": READY, "127.0.0.3": UNREADY, "127.0.0.4": b""}
TIMEOUT_S, EXTENSION_S = 1.0, 2.0


class EndlessRequest(RequestHandler):
    """A handler that never responds."""

    def __init__(self):
        self.has_begun = asyncio.Event()
        self.stopped_at = 0.0

    def start(self):
        self.has_begun.set()

    def stop(self):
        self.stopped_at = asyncio.get_running_loop().time()


async def respond(reader, writer):
    with contextlib.closing(writer):
        if await reader.readline():
            writer.write(RESPONSES[writer.get_extra_info("sockname")[0]])
            await reader.read()


async def seconds_until_stopped():
    """Shut down with a request in progress, beside the gateways of `RESPONSES`."""
    request = EndlessRequest()
    http = Listener(lambda _: request, max_connections=1)
    server = await http.listen(socket.create_server((OWN, 0)))
    async with contextlib.AsyncExitStack() as stack:
        port = 0
        for host in RESPONSES:
            other = await stack.enter_async_context(await asyncio.start_server(respond, host, port))
            port = other.sockets[0].getsockname()[1]
        client = stack.enter_context(socket.create_connection(server.sockets[0].getsockname()))
        client.sendall(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n")
        await request.has_begun.wait()
        began_at = asyncio.get_running_loop().time()
        wait = functools.partial(other_gateways.wait_until_one_serves, "gateways", port)
        await http.close(server, has_others=False, wait_for_other=wait)
    return request.stopped_at - began_at


@pytest.mark.parametrize(
    ("lookups", "is_extended"),
    [
        pytest.param([[]], False, id="no gateway"),
        pytest.param([[OWN]], False, id="only itself"),
        pytest.param([["127.0.0.3", "127.0.0.4", "127.0.0.9"]], False, id="none is ready"),
        pytest.param([["127.0.0.9", "127.0.0.2"]], True, id="one is ready"),
        pytest.param([[], ["127.0.0.2"]], True, id="one starts later"),
    ],
)
def test_requests_get_more_time_only_if_another_gateway_serves(lookups, is_extended, monkeypatch):
    results = iter(lookups)
    monkeypatch.setattr(dns, "addresses", lambda _: next(results, lookups[-1]))
    monkeypatch.setattr(other_gateways, "_POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(other_gateways, "RESPONSE_TIMEOUT_S", TIMEOUT_S / 2)
    monkeypatch.setattr(listener, "GRACEFUL_SHUTDOWN_TIMEOUT_S", TIMEOUT_S)
    monkeypatch.setattr(listener, "SHUTDOWN_EXTENSION_S", EXTENSION_S)
    seconds = asyncio.run(seconds_until_stopped())
    assert seconds >= TIMEOUT_S
    assert (seconds >= TIMEOUT_S + EXTENSION_S) == is_extended
