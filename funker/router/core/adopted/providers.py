"""Tracks which adopted services a Traefik routes to the gateway, from gateways' reports. Pure.

Fetching the routes proves nothing, because Traefik may reject them. A service counts only once
Traefik has sent the health check that came with its routes, and until Traefik fetches routes
without it, or no longer confirms them.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from funker.protocol.messages import Provided
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S


@dataclass(slots=True)
class _Traefik:
    #: When it last confirmed each service's routes.
    loaded_at: dict[str, float] = field(default_factory=dict)
    #: When it last reached a gateway, with any routes.
    seen_at: float = 0.0


class Providers:
    def __init__(self) -> None:
        self._by_address: dict[str, _Traefik] = {}

    def on_report(self, report: Provided, now: float) -> None:
        services = (report.body or b"").decode(errors="replace").split()
        if report.loaded:
            # Other services keep counting, because it may be about to load their new routes.
            loader = self._by_address.setdefault(report.proxy, _Traefik())
            loader.loaded_at |= dict.fromkeys(services, now)
            loader.seen_at = now
        elif (traefik := self._by_address.get(report.proxy)) is not None:
            traefik.seen_at = now
            if report.body is not None:
                for dropped in traefik.loaded_at.keys() - services:
                    del traefik.loaded_at[dropped]

    def provided(self, now: float) -> dict[str, float]:
        """Return the services, each with the longest silence of its Traefiks in seconds."""
        for traefik in self._by_address.values():
            traefik.loaded_at = {
                name: at for name, at in traefik.loaded_at.items() if now < at + PROVIDER_TIMEOUT_S
            }
        self._by_address = {
            address: traefik for address, traefik in self._by_address.items() if traefik.loaded_at
        }
        silences: dict[str, float] = {}
        for traefik in sorted(self._by_address.values(), key=lambda traefik: -traefik.seen_at):
            silences |= dict.fromkeys(traefik.loaded_at, round(now - traefik.seen_at, 1))
        return silences
