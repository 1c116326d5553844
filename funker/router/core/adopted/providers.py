"""Tracks which adopted services a Traefik routes to the gateway, from gateways' reports. Pure.

Fetching the routes proves nothing, because Traefik may reject them. A service counts only once
Traefik has sent the health check that came with its routes, and until Traefik fetches routes
without it, or falls silent.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from funker.protocol.upstreams import PROVIDER_TIMEOUT_S


class _Loaded(NamedTuple):
    at: float
    services: frozenset[str]


class Providers:
    def __init__(self) -> None:
        #: By the address of each Traefik.
        self._loaded: dict[str, _Loaded] = {}

    def on_loaded(self, proxy: str, services: Collection[str], now: float) -> None:
        self._loaded[proxy] = _Loaded(now, frozenset(services))

    def on_fetched(self, proxy: str, services: Collection[str]) -> None:
        if (loaded := self._loaded.get(proxy)) is not None:
            self._loaded[proxy] = loaded._replace(services=loaded.services.intersection(services))

    def provided(self, now: float) -> list[str]:
        self._loaded = {
            proxy: loaded
            for proxy, loaded in self._loaded.items()
            if now < loaded.at + PROVIDER_TIMEOUT_S
        }
        return sorted({name for loaded in self._loaded.values() for name in loaded.services})
