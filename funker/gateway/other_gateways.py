"""Finds out whether another gateway serves, so that one that shuts down can take more time."""

from __future__ import annotations

import asyncio
import contextlib

from funker.protocol import dns
from funker.protocol.defaults import GATEWAY_READINESS_PATH

#: Timeout for another gateway's response. The address of one on a lost node stays listed a while.
RESPONSE_TIMEOUT_S = 2.0
_POLL_INTERVAL_S = 0.5
_REQUEST = f"GET {GATEWAY_READINESS_PATH} HTTP/1.1\r\nhost: localhost\r\n\r\n".encode()


async def wait_until_one_serves(name: str, port: int) -> None:
    """Return once another gateway is ready. Docker's DNS lists all gateways under `name`."""
    while True:
        addresses = await asyncio.to_thread(dns.addresses, name)
        if any(await asyncio.gather(*(_is_other_and_ready(host, port) for host in addresses))):
            return
        await asyncio.sleep(_POLL_INTERVAL_S)


async def _is_other_and_ready(host: str, port: int) -> bool:
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
            with contextlib.closing(writer):
                # Another process of this gateway may still accept connections.
                if writer.get_extra_info("sockname")[0] == host:
                    return False
                writer.write(_REQUEST)
                return (await reader.readline()).startswith(b"HTTP/1.1 200 ")
    except OSError, ValueError:  # ValueError if another program sends an overlong line
        return False
