"""Finds copies of routers that would take requests from other services' routers. Pure.

A copy outranks its original by one. Among copied services, that preserves the order. So only a
router without a copy can lose requests: one that had the same priority, or was ahead by one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from funker.adoption.finding import Finding
from funker.adoption.traefik.service_labels import Router, ServiceLabels


class Priorities:
    """The routers of all services, by priority and host."""

    def __init__(self, services: Iterable[ServiceLabels]) -> None:
        # The key None has the routers that may match any host.
        self._routers: defaultdict[int, dict[str | None, list[Router]]] = defaultdict(dict)
        for service in services:
            for router in service.routers:
                if router.rule_text:  # the default rule is unknown, and names a host of its own
                    for host in router.rule.hosts if router.rule.is_anchored else (None,):
                        self._routers[router.priority].setdefault(host, []).append(router)

    def copyable(self, candidates: Iterable[ServiceLabels]) -> set[str]:
        """Return the names of the candidates that can be copied together."""
        copied = {service.name: service for service in candidates}
        # A service that loses its copy may in turn be overtaken by others.
        while refused := [name for name in copied if any(self.conflicts(copied[name], copied))]:
            for name in refused:
                del copied[name]
        return set(copied)

    def conflicts(self, service: ServiceLabels, copied: Collection[str]) -> Iterator[Finding]:
        """Yield a finding for each router whose copy would disturb a service without a copy."""
        for router in service.routers:
            for rival in self._neighbours(router):
                is_uncopied = rival.owner != service.name and rival.owner not in copied
                if is_uncopied and _compete(router, rival):
                    yield Finding(
                        f"a copy of its router {router.name} needs priority "
                        f"{router.copy_priority}, and could then take requests from the router "
                        f"{rival.name} of {rival.owner}, which has priority {rival.priority}",
                        f"Set {rival.node.label}.priority={router.copy_priority + 1} on "
                        f"{rival.owner}, or other priorities that differ by at least 2",
                    )
                    break

    def rivals(self, service: ServiceLabels) -> set[str]:
        """Return the other services that need a copy if this one has one."""
        owners = {
            rival.owner
            for router in service.routers
            for rival in self._neighbours(router)
            if _compete(router, rival)
        }
        return owners - {service.name}

    def _neighbours(self, router: Router) -> Iterator[Router]:
        for priority in range(router.priority, router.copy_priority + 1):
            by_host = self._routers[priority]
            for host in (*router.rule.hosts, None) if router.rule.is_anchored else by_host:
                yield from by_host.get(host, ())


def _compete(router: Router, rival: Router) -> bool:
    # TLS doesn't separate routers, because an entry point can turn it on for all of them.
    ours, theirs = router.entry_points, rival.entry_points
    share_entry_point = not ours or not theirs or not ours.isdisjoint(theirs)
    return share_entry_point and router.rule.overlaps(rival.rule)
