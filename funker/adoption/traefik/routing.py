"""Determines how Traefik routes to a service, and whether that can go through the gateway. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from funker.adoption.finding import Finding
from funker.adoption.traefik.decoding import CopyError
from funker.adoption.traefik.index import LabelIndex
from funker.adoption.traefik.obstacles import (
    borrowers,
    is_dropped_in_sleep,
    route_obstacles,
    sleep_obstacles,
)
from funker.adoption.traefik.priorities import Priorities
from funker.adoption.traefik.route_copy import RouteCopier
from funker.adoption.traefik.schema import Version
from funker.adoption.traefik.service_labels import ServiceLabels
from funker.protocol.upstreams import HealthCheck, Original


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
    health_check: HealthCheck | None = None
    is_sticky: bool = False
    #: Whether the labels themselves lead all routers to the gateway's proxy port.
    leads_to_gateway: bool = False
    #: The service's part of the provider's document, as JSON. None if it can't be copied whole.
    routes: Mapping[str, Any] | None = None
    #: What the labels say about the original of `routes`.
    original: Original | None = None
    #: Why requests can't go through the gateway, so that Funker can't see the service's load.
    obstacles: tuple[Finding, ...] = ()
    #: Why Traefik needs the service to have a task, even if its requests go through the gateway.
    sleep_obstacles: tuple[Finding, ...] = ()


class _Draft(NamedTuple):
    """A service's copy or its obstacles, before its priorities are compared with others."""

    routes: Mapping[str, Any] | None
    obstacles: tuple[Finding, ...]


class TraefikLabels:
    """The Traefik labels of all services, which can refer to each other.

    With `traefik_version`, options that this version lacks are obstacles. Without it they are
    copied, and an older Traefik then rejects the provider's whole document.

    `unreachable` are the services that get no copy whatever their labels say, and `without_vip`
    those that have no virtual IP.
    """

    def __init__(
        self,
        labels_by_service: Mapping[str, Mapping[str, str]],
        *,
        traefik_version: Version | None = None,
        unreachable: Collection[str] = (),
        without_vip: Collection[str] = (),
        entry_point_middlewares: Collection[str] = (),
    ) -> None:
        self._unreachable = unreachable
        self._without_vip = without_vip
        self._services = {
            name: ServiceLabels(name, labels_by_service[name]) for name in sorted(labels_by_service)
        }
        self._index = LabelIndex(self._services.values())
        self._entry_point_middlewares = self._index.with_chain_members(entry_point_middlewares)
        self._priorities = Priorities(self._index.services)
        self._copier = RouteCopier(self._index, traefik_version)
        self._drafts: dict[str, _Draft] = {}

    def routing(self, service: str) -> Routing:
        """Return a service's routing. One that isn't adopted is judged as if it were."""
        labels = self._services.get(service)
        if labels is None or not labels.is_routed:
            return Routing()
        routes, obstacles = self._draft(labels)
        if routes is not None and service not in self._copied:
            obstacles = tuple(self._priorities.conflicts(labels, self._copied))
        balancers = labels.used_balancers
        return Routing(
            is_routed=True,
            port=labels.ports[0] if len(labels.ports) == 1 else None,
            hosts=labels.hosts,
            network=labels.network,
            health_check=next(
                filter(None, (balancer.health_check for balancer in balancers)), None
            ),
            is_sticky=any(balancer.is_sticky for balancer in balancers),
            leads_to_gateway=labels.leads_to_gateway,
            routes=None if obstacles else routes,
            original=None if obstacles or routes is None else self._original(labels),
            obstacles=obstacles,
            sleep_obstacles=tuple(self._sleep_obstacles(labels)),
        )

    def _original(self, service: ServiceLabels) -> Original:
        routers = (router.name for router in service.routers)
        users = (borrowers(name, service, self._index) for name in service.middlewares)
        return Original(
            balancer=service.used_balancers[0].name,
            names=sorted({*routers, *service.balancers, *service.middlewares}),
            rivals=sorted(self._priorities.rivals(service)),
            borrowers=sorted(set().union(*users)),
        )

    def _sleep_obstacles(self, service: ServiceLabels) -> Iterator[Finding]:
        has_virtual_ip = service.name not in self._without_vip
        yield from sleep_obstacles(
            service, self._index, self._copied, has_virtual_ip=has_virtual_ip
        )
        for name in self._entry_point_middlewares:
            if name in service.middlewares and is_dropped_in_sleep(name, service, self._index):
                yield Finding(
                    f"an entry point of Traefik uses its middleware {name}, so all sites there "
                    "would return 404 while it sleeps",
                    "Move the middleware's labels to Traefik's own service",
                )

    @cached_property
    def _copied(self) -> set[str]:
        """The names of the adopted services whose routers are copied."""
        return self._priorities.copyable(
            service
            for service in self._index.services
            if service.uses_gateway
            and service.name not in self._unreachable
            and self._draft(service).routes is not None
        )

    def _draft(self, service: ServiceLabels) -> _Draft:
        if service.name not in self._drafts:
            self._drafts[service.name] = self._make_draft(service)
        return self._drafts[service.name]

    def _make_draft(self, service: ServiceLabels) -> _Draft:
        obstacles = tuple(route_obstacles(service, self._index))
        if obstacles or service.leads_to_gateway:
            return _Draft(None, obstacles)
        try:
            return _Draft(self._copier.copy(service), ())
        except CopyError as error:
            return _Draft(None, (error.finding,))
