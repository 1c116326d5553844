"""Selects the adopted service for a request on the proxy port. Pure.

- A service gets requests only from the networks that it shares with the gateway.
- Traefik names the service in a header that the gateway's own routes add. It is signed, because
  other routes to the gateway would pass on a client's header, without that service's middlewares.
- The signature covers the routes. A Traefik that can't update its copy of them would otherwise keep
  serving a service without a login that was added since.
- `Host` selects only services whose user has pointed a proxy at the gateway.
"""

from __future__ import annotations

import functools
import hmac
import json
import math
from collections.abc import Mapping
from ipaddress import IPv6Address, ip_address, ip_network
from typing import NamedTuple

from funker.gateway.http.parser import Head
from funker.gateway.request.adopted_request import SERVICE_HEADER_NAME
from funker.gateway.request.routes import host_of
from funker.protocol.upstreams import Upstream

#: How long a copy of routes works after they have changed. Traefik polls the gateway every 5 s, and
#: would need up to 15 s to see the same change in a service's labels.
OUTDATED_ROUTES_TIMEOUT_S = 20.0
#: Length of a signature, in hex digits.
_SIGNATURE_CHARS = 32
#: The number of proxy addresses whose services are cached.
_MAX_CACHED_PEERS = 256


class Signer:
    def __init__(self, secret: bytes) -> None:
        """All gateways need the same `secret`."""
        self._secret = hmac.digest(secret, b"funker adopted services", "sha256")

    def signature(self, message: bytes) -> str:
        return hmac.digest(self._secret, message, "sha256").hex()[:_SIGNATURE_CHARS]

    def header_value(self, service: str, upstream: Upstream) -> str:
        signed = json.dumps(["service", service, upstream.routes], sort_keys=True)
        return f"{service}:{self.signature(signed.encode())}"


class _Header(NamedTuple):
    service: str
    #: When it is no longer accepted, on the monotonic clock.
    expires_at: float = math.inf


class Directory:
    """One version of the router's list of adopted web services."""

    def __init__(self, upstreams: Mapping[str, Upstream], signer: Signer) -> None:
        self.upstreams = upstreams
        self._signer = signer
        self._headers = {
            signer.header_value(name, upstream).encode(): _Header(name)
            for name, upstream in upstreams.items()
            if upstream.routes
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

    def followed_by(self, upstreams: Mapping[str, Upstream], now: float) -> Directory:
        """Return the next version, which accepts this one's headers while Traefik catches up."""
        directory = Directory(upstreams, self._signer)
        for value, (service, expires_at) in self._headers.items():
            retired = _Header(service, min(expires_at, now + OUTDATED_ROUTES_TIMEOUT_S))
            directory._headers.setdefault(value, retired)
        return directory

    def expire_headers(self, now: float) -> None:
        for value in [value for value, header in self._headers.items() if now >= header.expires_at]:
            del self._headers[value]

    def accepts(self, header_value: str) -> bool:
        return header_value.encode() in self._headers

    def service(self, head: Head) -> str:
        """Return the name of the request's service, or ""."""
        reachable = self.services_for(head.client)
        for name, value in head.headers:
            header = self._headers.get(value) if name == SERVICE_HEADER_NAME else None
            if header is not None and header.service in reachable:
                return header.service
        candidates = reachable.intersection(self._by_host.get(host_of(head.headers), ()))
        return next(iter(candidates)) if len(candidates) == 1 else ""

    def _services_for(self, peer: str) -> frozenset[str]:
        try:
            address = ip_address(peer)
        except ValueError:
            return frozenset()
        if isinstance(address, IPv6Address):
            address = address.ipv4_mapped or address
        return frozenset(
            name
            for name, networks in self._networks.items()
            if any(address in network for network in networks)
        )
