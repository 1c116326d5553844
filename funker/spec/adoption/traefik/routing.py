"""Determines how Traefik routes to a service, and whether that can go through the gateway. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from funker.spec.adoption.finding import Finding


@dataclass(frozen=True, slots=True, kw_only=True)
class Routing:
    """What a service's Traefik labels mean. The defaults describe a service without any."""

    #: Whether Traefik sends requests or connections to the service, directly or via the gateway.
    is_routed: bool = False
    #: The port of `loadbalancer.server.port`. None unless there is exactly one.
    port: int | None = None
    #: The host names in the routers' rules.
    hosts: tuple[str, ...] = ()
    #: The network in `traefik.swarm.network` or `traefik.docker.network`.
    network: str = ""
    #: The path of Traefik's health check.
    health_path: str = ""
    is_sticky: bool = False
    #: Whether the labels themselves lead all routers to the gateway's proxy port.
    leads_to_gateway: bool = False
    #: The service's part of the provider's document, as JSON. None if it can't be copied whole.
    routes: Mapping[str, Any] | None = None
    #: Why requests can't go through the gateway, so that Funker can't see the service's load.
    obstacles: tuple[Finding, ...] = ()
    #: Why Traefik needs the service to have a task, even if its requests go through the gateway.
    sleep_obstacles: tuple[Finding, ...] = ()


class TraefikLabels:
    """The Traefik labels of all services, which can refer to each other."""

    def __init__(self, labels_by_service: Mapping[str, Mapping[str, str]]) -> None:
        self._labels = labels_by_service

    def routing(self, service: str) -> Routing:
        return Routing()
