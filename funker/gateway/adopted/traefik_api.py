"""Reads the running configuration of each Traefik from its API, and caches it."""

from __future__ import annotations

import asyncio
import json
import math
import time
from dataclasses import dataclass, field

from funker.adoption.traefik.provider import API_PATHS
from funker.adoption.traefik.running_config import RunningConfig
from funker.gateway.adopted.directory import Signer
from funker.protocol.upstreams import ReportedTraefik

#: Below the 5 s for which Traefik waits for a document.
READ_TIMEOUT_S = 3.0
#: A hundred services take about 100 kB.
MAX_RESPONSE_BYTES = 32 * 2**20
#: The number of addresses whose configuration is cached. Each new task of Traefik has another.
MAX_CACHED_ADDRESSES = 64
#: A page has 100 items by default. No response within the size limit has this many.
_ALL_PAGES = f"per_page={MAX_RESPONSE_BYTES}"


@dataclass(slots=True)
class _Reading:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    #: When the last completed attempt began, on the monotonic clock.
    started_at: float = -math.inf
    bodies: list[bytes] = field(default_factory=list)
    config: RunningConfig | None = None


class TraefikApi:
    def __init__(self, signer: Signer) -> None:
        self._signer = signer
        self._readings: dict[str, _Reading] = {}

    async def read(
        self, address: str, traefik: ReportedTraefik, *, max_age_s: float
    ) -> RunningConfig | None:
        """Return the configuration, as the same object until it changes. None if unreadable."""
        if not traefik.api_port:
            return None
        oldest = time.monotonic() - max_age_s
        if address not in self._readings and len(self._readings) >= MAX_CACHED_ADDRESSES:
            del self._readings[next(iter(self._readings))]
        reading = self._readings.setdefault(address, _Reading())
        if reading.started_at < oldest:
            async with reading.lock:
                if reading.started_at < oldest:
                    await self._refresh(reading, address, traefik)
        return reading.config

    def latest(self, address: str) -> RunningConfig | None:
        """Return the result of the last `read`, whatever its age."""
        return self._readings[address].config if address in self._readings else None

    async def _refresh(self, reading: _Reading, address: str, traefik: ReportedTraefik) -> None:
        started_at = time.monotonic()
        host = self._signer.api_host(address)
        paths = (f"{traefik.api_base_path}{path}?{_ALL_PAGES}" for path in API_PATHS)
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                bodies = [await _get(address, traefik.api_port, host, path) for path in paths]
            if bodies != reading.bodies:
                reading.config = RunningConfig(*map(json.loads, bodies))
                reading.bodies = bodies
        except OSError, TimeoutError, ValueError, RecursionError:
            reading.config = None
            reading.bodies = []
        reading.started_at = started_at


async def _get(address: str, port: int, host: str, path: str) -> bytes:
    """Return the body of a response with status 200. Raises `OSError` or `ValueError`."""
    reader, writer = await asyncio.open_connection(address, port)
    try:
        # In HTTP/1.0, the body isn't chunked, and ends with the connection.
        writer.write(f"GET {path} HTTP/1.0\r\nhost: {host}\r\n\r\n".encode())
        response = bytearray()
        while chunk := await reader.read(MAX_RESPONSE_BYTES):
            response += chunk
            if len(response) > MAX_RESPONSE_BYTES:
                raise ValueError("the response is too large")
    finally:
        writer.close()
    head, _, body = bytes(response).partition(b"\r\n\r\n")
    if head.split(maxsplit=2)[1:2] != [b"200"]:
        raise ValueError("the status isn't 200")
    return body
