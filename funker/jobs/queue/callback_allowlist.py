"""SSRF protection: decides which URLs a job's callback may call."""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import urlsplit

from funker.spec.parse.values import SpecError

#: In characters.
MAX_URL_LENGTH = 2048
ALLOWLIST_VARIABLE = "FUNKER_CALLBACK_HOSTS"
#: The gateway's address in the `funker` network. Allowed by default, because it checks tokens.
GATEWAY_ADDRESS = ("funker-gateway", 8080)

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network

#: SSRF denylist: cloud metadata endpoints, and link-local, multicast and reserved ranges.
_DENIED_NETWORKS = tuple(
    map(
        ip_network,
        (
            "169.254.0.0/16",
            "100.100.100.200/32",
            "168.63.129.16/32",
            "192.0.0.0/24",
            "0.0.0.0/8",
            "224.0.0.0/3",
            "fe80::/10",
            "fd00:ec2::/32",
            "ff00::/8",
            "::/128",
        ),
    )
)
#: IPv4-mapped and NAT64 ranges, whose last 32 bits are an IPv4 address.
_EMBEDDED_IPV4 = (IPv6Network("::ffff:0:0/96"), IPv6Network("64:ff9b::/96"))
_is_url = re.compile(rf"https?://[!-~]{{1,{MAX_URL_LENGTH}}}", re.IGNORECASE).fullmatch


class Url(NamedTuple):
    """A parsed callback URL."""

    is_secure: bool
    host: str
    port: int
    #: The path and the query.
    target: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a URL. Raises `SpecError`."""
        try:
            if not _is_url(text):
                raise ValueError
            parts = urlsplit(text)
            is_secure = parts.scheme == "https"
            host = parts.hostname or ""
            port = parts.port or (443 if is_secure else 80)
            host.encode("idna")
        except ValueError:
            host = ""
        if not host:
            hint = "Give a URL like https://example.com/done, or a function's name."
            raise SpecError("callback", f"{text[:80]!r} can't be called", hint=hint)
        if "@" in parts.netloc:
            hint = "Put a token into the path or the query."
            raise SpecError("callback", "passwords in URLs are not supported", hint=hint)
        query = f"?{parts.query}" if parts.query else ""
        return cls(is_secure, host, port, (parts.path or "/") + query)

    @property
    def authority(self) -> str:
        """The value of the `Host` header."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == (443 if self.is_secure else 80) else f"{host}:{self.port}"


class AllowedHosts(NamedTuple):
    """The hosts that callbacks may call.

    Without an allowlist, every host is allowed except denylisted addresses and the controller's
    networks, which could expose secrets. Anonymous jobs may call only public addresses.
    """

    #: The allowlist: host name patterns, and networks. `names` is None if none is configured.
    names: Sequence[str] | None = None
    networks: Sequence[Network] = ()
    #: The networks that the controller is attached to.
    controller_networks: Sequence[Network] = ()

    @classmethod
    def parse(cls, text: str, controller_networks: Sequence[Network] = ()) -> Self:
        """Parse a comma-separated list of host name patterns, IP addresses and networks."""
        names = []
        networks = []
        for entry in filter(None, map(str.strip, text.split(","))):
            try:
                networks.append(ip_network(entry, strict=False))
            except ValueError:
                names.append(entry.lower())
        return cls(names if text.strip() else None, networks, controller_networks)

    def denial_reason(self, url: Url, address: Address | None, *, is_anonymous: bool) -> str:
        """Return the reason why a URL is not allowed, or "" if it is allowed.

        `address` is the host's IP address, or None before DNS resolution. `is_anonymous` is True
        for jobs submitted without a key or token.
        """
        if address is None:
            with contextlib.suppress(ValueError):
                address = ip_address(url.host)
        if isinstance(address, IPv6Address) and any(
            address in network for network in _EMBEDDED_IPV4
        ):
            address = IPv4Address(int(address) & 0xFFFFFFFF)
        if self.names is not None:
            is_named = any(fnmatchcase(url.host, pattern) for pattern in self.names)
            may_match_once_resolved = address is None and bool(self.networks)
            if (
                is_named
                or may_match_once_resolved
                or (address is not None and _is_in(address, self.networks))
            ):
                return ""
            return f"{url.host} isn't one of the hosts in {ALLOWLIST_VARIABLE}"
        if (url.host, url.port) == GATEWAY_ADDRESS:
            return ""
        if url.port < 1024 and url.port not in (80, 443):
            return f"callbacks can't use port {url.port}"
        if address is None:
            return ""
        if _is_in(address, _DENIED_NETWORKS) or _is_in(address, self.controller_networks):
            return f"callbacks can't call {address}"
        if is_anonymous and not address.is_global:
            return f"{address} is not a public address, so calling it requires a token"
        return ""


def _is_in(address: Address, networks: Sequence[Network]) -> bool:
    return any(address in network for network in networks)


def connected_networks(routes: str = "") -> list[IPv4Network]:
    """Return the networks that this machine or container is directly attached to."""
    networks = []
    for line in (routes or Path("/proc/net/route").read_text()).splitlines()[1:]:
        _, address, gateway, _, _, _, _, mask, *_ = line.split()
        if int(gateway, 16) == 0 and int(mask, 16) != 0:
            # The kernel prints each address as a hexadecimal number in host byte order.
            address_bytes = int(address, 16).to_bytes(4, sys.byteorder)
            mask_bytes = int(mask, 16).to_bytes(4, sys.byteorder)
            networks.append(IPv4Network((address_bytes, ".".join(map(str, mask_bytes)))))
    return networks
