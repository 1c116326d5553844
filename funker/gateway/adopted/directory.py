"""Selects the adopted service for a request on the proxy port. Pure.

- A service gets requests only from peers that share a network with it.
- Traefik names the service in a header that the gateway's own routes add. It is signed, because
  other routes to the gateway would pass on a client's header, without that service's middlewares.
- The signature covers the routes. A Traefik that can't update its copy of them would otherwise keep
  serving a service without a login that was added since. An outdated copy that lacks a login is
  refused at once.
- `Host` selects only services whose user has pointed a proxy at the gateway.
"""

from __future__ import annotations

import functools
import hmac
import json
import math
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import NamedTuple

from funker.adoption.traefik.protections import protections
from funker.gateway.http.parser import Head
from funker.gateway.request.adopted_request import SERVICE_HEADER_NAME
from funker.gateway.request.routes import host_of
from funker.protocol.upstreams import ReportedTraefik, Upstream

#: How long a copy of routes works after they have changed. Traefik polls the gateway every 5 s, and
#: would need up to 15 s to see the same change in a service's labels.
OUTDATED_ROUTES_TIMEOUT_S = 20.0
#: Length of a signature, in hex digits.
_SIGNATURE_CHARS = 32
#: The number of proxy addresses whose services are cached.
_MAX_CACHED_PEERS = 256
_UNKNOWN_TRAEFIK = ReportedTraefik()


class Signer:
    def __init__(self, secret: bytes) -> None:
        """All gateways need the same `secret`."""
        self._secret = hmac.digest(secret, b"funker adopted services", "sha256")

    def signature(self, message: bytes) -> str:
        return hmac.digest(self._secret, message, "sha256").hex()[:_SIGNATURE_CHARS]

    def header_value(self, service: str, upstream: Upstream, *, is_tied: bool = False) -> str:
        purpose = "tied service" if is_tied else "service"
        signed = json.dumps([purpose, service, upstream.routes], sort_keys=True)
        return f"{service}:{self.signature(signed.encode())}"

    def api_host(self, traefik_address: str) -> str:
        """Return the host name with which gateways read one Traefik's API."""
        return f"{self.signature(json.dumps(['api', traefik_address]).encode())}.invalid"


class Route(NamedTuple):
    """The service of a request."""

    service: str
    #: Whether the request came by a copy of routes that outlives its original.
    is_untied: bool = False


class _Header(NamedTuple):
    route: Route
    #: Those of the copy that has this header.
    protections: frozenset[str]
    #: When it is no longer accepted, on the monotonic clock.
    expires_at: float = math.inf


class Directory:
    """One version of the router's list of adopted web services."""

    def __init__(
        self,
        upstreams: Mapping[str, Upstream],
        signer: Signer,
        traefiks: Sequence[ReportedTraefik] = (),
    ) -> None:
        self.upstreams = upstreams
        self.traefiks = traefiks
        self._signer = signer
        self._traefik_at = {address: each for each in traefiks for address in each.addresses}
        self._protections = {name: protections(each.routes) for name, each in upstreams.items()}
        self._headers = {
            signer.header_value(name, upstream, is_tied=is_tied).encode(): _Header(
                Route(name, is_untied=not is_tied), self._protections[name]
            )
            for name, upstream in upstreams.items()
            if upstream.routes
            for is_tied in (False, True)
        }
        self._networks = {
            name: [ip_network(subnet, strict=False) for subnet in upstream.subnets]
            for name, upstream in upstreams.items()
        }
        self._by_host: dict[str, list[str]] = {}
        for name, upstream in upstreams.items():
            for host in upstream.hosts:
                self._by_host.setdefault(host, []).append(name)
        #: Returns the names of the services that share a network with a peer's IP address.
        self.services_for = functools.lru_cache(_MAX_CACHED_PEERS)(self._services_for)

    def followed_by(
        self,
        upstreams: Mapping[str, Upstream],
        now: float,
        traefiks: Sequence[ReportedTraefik] = (),
    ) -> Directory:
        """Return the next version, which accepts this one's headers while Traefik catches up."""
        directory = Directory(upstreams, self._signer, traefiks)
        for value, header in self._headers.items():
            if header.protections.issuperset(directory._protections.get(header.route.service, ())):
                expires_at = min(header.expires_at, now + OUTDATED_ROUTES_TIMEOUT_S)
                directory._headers.setdefault(value, header._replace(expires_at=expires_at))
        return directory

    def expire_headers(self, now: float) -> None:
        for value in [value for value, header in self._headers.items() if now >= header.expires_at]:
            del self._headers[value]

    def accepts(self, header_value: str) -> bool:
        return header_value.encode() in self._headers

    def route(self, head: Head) -> Route | None:
        reachable = self.services_for(head.client)
        for name, value in head.headers:
            header = self._headers.get(value) if name == SERVICE_HEADER_NAME else None
            if header is not None and header.route.service in reachable:
                return header.route
        candidates = reachable.intersection(self._by_host.get(host_of(head.headers), ()))
        return Route(next(iter(candidates))) if len(candidates) == 1 else None

    def is_from_traefik(self, peer: str, headers: Mapping[bytes, bytes]) -> bool:
        """Whether a request has a signed header, or the address of one of the swarm's Traefiks."""
        is_signed = headers.get(SERVICE_HEADER_NAME, b"") in self._headers
        return is_signed or peer.removeprefix("::ffff:") in self._traefik_at

    def traefik_at(self, peer: str) -> ReportedTraefik:
        """Return the Traefik that has this address, or the defaults for an unknown one."""
        return self._traefik_at.get(str(_parse_address(peer)), _UNKNOWN_TRAEFIK)

    def subnet_of(self, peer: str) -> str:
        """Return the subnet through which a peer reaches the gateway, or "" if it is unknown."""
        address = _parse_address(peer)
        subnets = {*self.traefik_at(peer).subnets}.union(
            *(upstream.subnets for upstream in self.upstreams.values())
        )
        matching = (
            each for each in subnets if address and address in ip_network(each, strict=False)
        )
        return min(matching, default="")

    def _services_for(self, peer: str) -> frozenset[str]:
        if (address := _parse_address(peer)) is None:
            return frozenset()
        # A Traefik on several of the gateway's networks always connects through the same one.
        other_subnets = {*self.traefik_at(peer).subnets}
        return frozenset(
            name
            for name, networks in self._networks.items()
            if any(address in network for network in networks)
            or not other_subnets.isdisjoint(self.upstreams[name].subnets)
        )


def _parse_address(peer: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(peer)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
