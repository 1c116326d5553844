"""Tracks which adopted services a Traefik routes to the gateway, from gateways' reports. Pure.

Fetching the routes proves nothing, because Traefik may reject them. A service counts only once
Traefik has sent the health check that came with its routes, and until Traefik fetches routes
without it, or falls silent.
"""

from __future__ import annotations

from dataclasses import dataclass

from funker.protocol.messages import Provided
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S


@dataclass(slots=True)
class _Traefik:
    services: set[str]
    loaded_at: float
    #: When it last reached a gateway, with any routes.
    seen_at: float


class Providers:
    def __init__(self) -> None:
        self._by_address: dict[str, _Traefik] = {}

    def on_report(self, report: Provided, now: float) -> None:
        services = (report.body or b"").decode(errors="replace").split()
        if report.loaded:
            self._by_address[report.proxy] = _Traefik({*services}, loaded_at=now, seen_at=now)
        elif (traefik := self._by_address.get(report.proxy)) is not None:
            traefik.seen_at = now
            if report.body is not None:
                traefik.services.intersection_update(services)

    def provided(self, now: float) -> dict[str, float]:
        """Return the services, each with the longest silence of its Traefiks in seconds."""
        self._by_address = {
            address: traefik
            for address, traefik in self._by_address.items()
            if now < traefik.loaded_at + PROVIDER_TIMEOUT_S
        }
        silences: dict[str, float] = {}
        for traefik in sorted(self._by_address.values(), key=lambda traefik: -traefik.seen_at):
            silences |= dict.fromkeys(traefik.services, round(now - traefik.seen_at, 1))
        return silences
