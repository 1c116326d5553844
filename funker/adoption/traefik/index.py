"""Finds the swarm services that define or use a name in their Traefik labels. Pure.

Routers, middlewares and load balancers each have one namespace for the whole swarm.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from funker.adoption.traefik.service_labels import Router, ServiceLabels, label_name


class LabelIndex:
    """The services that Traefik reads, by the names in their labels."""

    def __init__(self, services: Iterable[ServiceLabels]) -> None:
        self.services = [service for service in services if service.is_routed]
        self.router_definers: defaultdict[str, list[ServiceLabels]] = defaultdict(list)
        self.middleware_definers: defaultdict[str, list[ServiceLabels]] = defaultdict(list)
        self.balancer_definers: defaultdict[str, list[ServiceLabels]] = defaultdict(list)
        #: Routers that lead to a load balancer of another service.
        self.foreign_routers: defaultdict[str, list[Router]] = defaultdict(list)
        #: The services that use a middleware, directly or through chains.
        self.middleware_users: defaultdict[str, list[ServiceLabels]] = defaultdict(list)
        #: The `errors` middlewares in use that get their pages from a load balancer.
        self.error_middlewares: defaultdict[str, list[str]] = defaultdict(list)
        #: The services that lead to the gateway with their own labels, by host.
        self.gateway_hosts: defaultdict[str, list[ServiceLabels]] = defaultdict(list)

        for service in self.services:
            self._add_definitions(service)
        self._chain_members = {
            name: {
                member
                for definer in definers
                for member in definer.middlewares[name].names("chain.middlewares")
            }
            for name, definers in self.middleware_definers.items()
        }
        for service in self.services:
            for name in self.reachable_middlewares(service):
                self.middleware_users[name].append(service)
        for name in self.middleware_users:
            for definer in self.middleware_definers[name]:
                if balancer := label_name(definer.middlewares[name].text("errors.service")):
                    self.error_middlewares[balancer].append(name)

    def reachable_middlewares(self, service: ServiceLabels) -> list[str]:
        """Return the names of the middlewares in labels that a service uses, defined or not."""
        return self.with_chain_members(service.used_middlewares)

    def with_chain_members(self, references: Iterable[str]) -> list[str]:
        """Return the names in labels that these references lead to, also through chains."""
        names: set[str] = set()
        pending = [*references]
        while pending:
            name = label_name(pending.pop())
            if name is not None and name not in names:
                names.add(name)
                pending += self._chain_members.get(name, ())
        return sorted(names)

    def _add_definitions(self, service: ServiceLabels) -> None:
        for name in service.middlewares:
            self.middleware_definers[name].append(service)
        for name in service.balancers:
            self.balancer_definers[name].append(service)
        for router in service.routers:
            self.router_definers[router.name].append(service)
            if not router.balancer and (target := label_name(router.target)):
                self.foreign_routers[target].append(router)
        if service.leads_to_gateway:
            for host in service.hosts:
                self.gateway_hosts[host].append(service)
