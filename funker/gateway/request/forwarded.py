"""Builds the `Forwarded`, `X-Forwarded-*` and `X-Real-IP` headers that identify the client. Pure.

Clients can spoof these headers, so the gateway strips them and writes its own. It takes their
values only from trusted proxies: its own Caddy, which sends a secret, and addresses that the
operator lists. Functions share a network with the gateway, so an address on that network proves
nothing.
"""

from __future__ import annotations

import functools
import hmac
import re
from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address
from typing import NamedTuple

from funker.service.caddy_secret import HEADER
from funker.spec.parse.values import parse_networks

#: The header in which the gateway's own Caddy sends its secret.
SECRET_HEADER = HEADER.encode()
#: Matches the names of headers that only the gateway may set. Underscores match too, because
#: CGI-style programs can't tell `X_Forwarded_For` from `X-Forwarded-For`.
is_forwarding_header = re.compile(
    rb"x[-_]forwarded[-_]|forwarded\Z|x[-_]real[-_]ip\Z|funker[-_]proxy\Z"
).match

_FOR = b"x-forwarded-for"
_HOST = b"x-forwarded-host"
_PORT = b"x-forwarded-port"
_PREFIX = b"x-forwarded-prefix"
_PROTO = b"x-forwarded-proto"
_REAL_IP = b"x-real-ip"
_FORWARDED = b"forwarded"
_PARSED_HEADERS = frozenset((_FOR, _HOST, _PORT, _PREFIX, _PROTO, _REAL_IP, _FORWARDED))
_CACHE_KEY_HEADERS = _PARSED_HEADERS | {b"host", SECRET_HEADER}
_ADDRESS_HEADERS = frozenset((_FOR, _FORWARDED, _REAL_IP))
#: Where an operator's reverse proxy would be. A proxy elsewhere belongs to its clients.
_PRIVATE = parse_networks("10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7", field="")

#: Addresses read from `X-Forwarded-For`, counting from the right. Clients can spoof the rest.
_MAX_HOPS = 32
#: Maximum number of untrusted proxies to warn about. Each new function container has a new address.
_MAX_WARNINGS = 10
#: Enough characters for a bracketed IPv6 address with a zone and a port.
_MAX_ADDRESS_LENGTH = 80
#: Maps each accepted `X-Forwarded-Proto` value to its HTTP scheme.
_SCHEMES = {b"http": b"http", b"https": b"https", b"ws": b"http", b"wss": b"https"}
_DEFAULT_PORTS = {b"http": b"80", b"https": b"443"}

_host_and_port = re.compile(rb"([\w.~%-]{1,255}|\[[\da-fA-F:.]{2,45}\])(?::(\d{1,5}))?").fullmatch
_is_port = re.compile(rb"\d{1,5}").fullmatch
_is_prefix = re.compile(rb"/(?!/)[\w.~%!$&'()*+=:@/-]{0,1023}").fullmatch
_address_and_port = re.compile(r"(?:\[([^]]+)\]|([\d.]+))(?::\d{1,5})?", re.ASCII).fullmatch
#: Matches a `name=value` pair in `Forwarded` (RFC 7239), including the separator after it.
_pair = re.compile(
    rb"""[\s,;]*([\w!#$%&'*+.^`|~-]+)=(?:"([^"\\]*)"|([^\s",;\\]+))\s*(?:[,;]|\Z)"""
).match

_ip_address = functools.lru_cache(4096)(ip_address)


class _Address(NamedTuple):
    text: bytes
    #: The address as written in `Forwarded`.
    node: bytes
    is_trusted: bool


class ClientAddress(NamedTuple):
    #: The last address that isn't a trusted proxy's.
    text: str
    #: Why any client could be behind that address. Empty if nothing suggests that.
    problem: str = ""


class Forwarding:
    """What the gateway believes about the origin of a request. Similar requests share it."""

    def __init__(
        self,
        headers: list[tuple[bytes, bytes]],
        outer_prefix: bytes,
        chain: Sequence[_Address],
        translated: Sequence[IPv4Network | IPv6Network],
        *,
        is_forwarded: bool,
        real_ip: _Address | None,
    ) -> None:
        # The forwarding headers, except `X-Forwarded-Prefix`.
        self._headers = headers
        # The path prefix that a trusted proxy has stripped.
        self._outer_prefix = outer_prefix
        # The addresses from the client to the peer.
        self._chain = chain
        self._translated = translated
        # Whether the peer has named a client of its own.
        self._is_forwarded = is_forwarded
        # A trusted proxy's `X-Real-IP`.
        self._real_ip = real_ip
        self._client: ClientAddress | None = None

    def headers(self, prefix: bytes = b"") -> list[tuple[bytes, bytes]]:
        """Return the forwarding headers. `prefix` is the path prefix that the gateway strips.

        `X-Forwarded-For` ends with the peer, and `X-Real-IP` is the last address that isn't a
        trusted proxy. The gateway's own Caddy counts as part of the gateway, so its client becomes
        the peer.
        """
        if self._outer_prefix or prefix:
            return [*self._headers, (_PREFIX, self._outer_prefix + prefix)]
        return list(self._headers)

    def client(self) -> ClientAddress:
        """Return the address of the client, as in `X-Real-IP`."""
        if self._client is None:  # only admission policies need it
            self._client = self._find_client()
        return self._client

    def _find_client(self) -> ClientAddress:
        chain = self._chain
        client = _client(chain)
        text = client.text.decode()
        if client is _UNKNOWN or (client.is_trusted and _UNKNOWN in chain):
            return ClientAddress(text, "its proxy hasn't sent a valid address")
        # A proxy that sets only one of the two headers passes the other on from its client. That
        # client can also put its real address in front of a forged one, so only later hops count.
        if self._real_ip is not None and self._real_ip not in _believed_hops(chain):
            problem = "its proxy's X-Real-IP and X-Forwarded-For name different clients"
            return ClientAddress(chain[-1].text.decode(), problem)
        is_untrusted_proxy = self._is_forwarded and not chain[-1].is_trusted
        if _is_in(text, self._translated):
            return ClientAddress(text, f"Docker's routing mesh or NAT has replaced it with {text}")
        if is_untrusted_proxy and _is_in(text, _PRIVATE):
            return ClientAddress(text, f"its proxy {text} isn't in FUNKER_TRUSTED_PROXIES")
        return ClientAddress(text)


#: The placeholder for a client address that can't be parsed.
_UNKNOWN = _Address(b"unknown", b"unknown", is_trusted=False)


def identity_headers(headers: Sequence[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Return the `X-Forwarded-*` headers about a user. The caller has to verify their sender.

    Omits names with an underscore, which evade a proxy's rule for the name with a hyphen.
    """
    return [
        (name, value)
        for name, value in headers
        if name.startswith(b"x-forwarded-") and name not in _PARSED_HEADERS and b"_" not in name
    ]


def trusted_proxies(text: str) -> list[IPv4Network | IPv6Network]:
    """Return the loopback networks and those in `text`, the value of FUNKER_TRUSTED_PROXIES.

    Raises `SpecError`.
    """
    loopback = parse_networks("127.0.0.0/8,::1", field="")
    return [*loopback, *parse_networks(text, field="FUNKER_TRUSTED_PROXIES")]


class ClientAddresses:
    """Builds the forwarding headers of requests.

    `secret` authenticates the gateway's own Caddy, and is empty if there is none. `warn` is called
    for the first few private addresses that send forwarding headers without being trusted.
    """

    def __init__(
        self,
        trusted: Sequence[IPv4Network | IPv6Network],
        secret: bytes,
        warn: Callable[[str], object] = str,
    ) -> None:
        self._nat_networks: Sequence[str] = []
        self._translated: Sequence[IPv4Network | IPv6Network] = ()
        self._warn = warn
        self._warned_about = set[bytes]()
        self._trusted = tuple(trusted)
        self._secret = secret
        self._address = functools.lru_cache(4096)(self._parse_address)
        # At most 16 MiB, since the headers of a request are limited to 64 KiB.
        self._cached = functools.lru_cache(256)(self._parse)

    def set_nat_networks(self, networks: Sequence[str]) -> None:
        """Set the networks whose addresses Docker gives to connections from anywhere."""
        if networks != self._nat_networks:
            self._nat_networks = networks
            self._translated = parse_networks(",".join(networks), field="nat_networks")
            self._cached.cache_clear()

    def forwarding(
        self, peer: str, headers: Sequence[tuple[bytes, bytes]], *, trusts_peer: bool = False
    ) -> Forwarding:
        """Read a request's headers, whose names are lowercase.

        `peer` is the IP address of the connection's peer, or "" if unknown.
        """
        relevant = tuple([header for header in headers if header[0] in _CACHE_KEY_HEADERS])
        return self._cached(peer, relevant, trusts_peer)

    def _parse(
        self, peer: str, headers: Sequence[tuple[bytes, bytes]], trusts_peer: bool
    ) -> Forwarding:
        header_map = dict(headers)
        proxy_values: dict[bytes, bytes] = {}
        if self._is_secret(header_map.get(SECRET_HEADER, b"")):
            # Caddy has appended its client's address, and accepts only HTTPS.
            earlier_hops, _, last_hop = header_map.get(_FOR, b"").rpartition(b",")
            peer = last_hop.decode("latin-1").strip()
            headers = [*(header for header in headers if header[0] != _FOR), (_FOR, earlier_hops)]
            proxy_values = {_PROTO: b"https"}
        address = self._address(peer)
        if trusts_peer:
            address = _Address(address.text, address.node, is_trusted=True)
        chain = [address]
        is_forwarded = not (proxy_values or _ADDRESS_HEADERS.isdisjoint(header_map))
        if address.is_trusted:
            addresses, values = _parse_proxy_headers(headers)
            chain = [*(self._address(hop.decode("latin-1")) for hop in addresses), address]
            proxy_values |= values
        elif not proxy_values and (header_map.get(_FOR) or _PROTO in header_map):
            self._warn_untrusted(address)
        prefix = proxy_values.get(_PREFIX, b"")
        forwarding_headers = _build_headers(chain, proxy_values, header_map.get(b"host", b""))
        prefix = prefix.rstrip(b"/") if _is_prefix(prefix) else b""
        real_ip = proxy_values.get(_REAL_IP)
        return Forwarding(
            forwarding_headers,
            prefix,
            chain,
            self._translated,
            is_forwarded=is_forwarded,
            real_ip=self._address(real_ip.decode("latin-1")) if real_ip else None,
        )

    def _warn_untrusted(self, address: _Address) -> None:
        if (
            address is _UNKNOWN
            or address.text in self._warned_about
            or len(self._warned_about) >= _MAX_WARNINGS
        ):
            return
        if ip_address(text := address.text.decode()).is_private:
            self._warned_about.add(address.text)
            self._warn(
                f"ignoring the X-Forwarded-* headers from {text}, so apps see this address. "
                "If it is your proxy's container, the address changes with each restart: see "
                "docs/guides/https.md#a-proxy-in-the-swarm. "
                f"If it is your proxy's fixed address, run: FUNKER_TRUSTED_PROXIES={text} funker up"
            )

    def _is_secret(self, value: bytes) -> bool:
        return bool(self._secret) and hmac.compare_digest(value, self._secret)

    def _parse_address(self, text: str) -> _Address:
        """Parse and normalize an IP address, dropping its port and zone."""
        if len(text) > _MAX_ADDRESS_LENGTH:
            return _UNKNOWN
        if match := _address_and_port(text):
            text = match[1] or match[2]
        try:
            address = ip_address(text)
        except ValueError:
            return _UNKNOWN
        if isinstance(address, IPv6Address):
            address = address.ipv4_mapped or IPv6Address(int(address))
        normalized = str(address).encode()
        return _Address(
            normalized,
            b'"[%b]"' % normalized if b":" in normalized else normalized,
            is_trusted=any(address in network for network in self._trusted),
        )


def _believed_hops(chain: Sequence[_Address]) -> list[_Address]:
    """Return the client and the trusted proxies after it, without the peer."""
    start = max(index for index, hop in enumerate(chain) if not (index and hop.is_trusted))
    return list(chain[start:-1])


def _is_in(address: str, networks: Sequence[IPv4Network | IPv6Network]) -> bool:
    return any(_ip_address(address) in network for network in networks)


def _parse_proxy_headers(
    headers: Sequence[tuple[bytes, bytes]],
) -> tuple[list[bytes], dict[bytes, bytes]]:
    """Return the address chain that a proxy has sent, and the last value of each forwarding header.

    The nearest proxy wrote the last value. `X-Forwarded-*` takes precedence, because proxies that
    don't support `Forwarded` pass a client's value on unchanged.
    """
    values: dict[bytes, list[bytes]] = {name: [] for name in _PARSED_HEADERS}
    for name, value in headers:
        if name in _PARSED_HEADERS:
            values[name] += [stripped for item in value.split(b",") if (stripped := item.strip())]
    if not values[_FOR]:
        text = b",".join(value for name, value in headers if name == _FORWARDED)
        for name, value in _parse_forwarded(text):
            values.setdefault(b"x-forwarded-" + name.lower(), []).append(value)
    addresses = values[_FOR] or values[_REAL_IP]
    return addresses[-_MAX_HOPS:], {name: items[-1] for name, items in values.items() if items}


def _parse_forwarded(text: bytes) -> list[tuple[bytes, bytes]]:
    """Return the pairs in a `Forwarded` header, or [] if any of it is malformed.

    Otherwise a client's unclosed quote could change how the text that a proxy appended is parsed.
    """
    pairs = []
    start = 0
    while start < len(text):
        match = _pair(text, start)
        if not match:
            return []
        pairs.append((match[1], match[2] or match[3] or b""))
        start = match.end()
    return pairs


def _build_headers(
    chain: Sequence[_Address], proxy_values: Mapping[bytes, bytes], host_header: bytes
) -> list[tuple[bytes, bytes]]:
    """Build the forwarding headers for a chain of addresses that starts with the client.

    `proxy_values` contains the header values from a trusted proxy, if there is one.
    """
    client = _client(chain)
    scheme = _SCHEMES.get(proxy_values.get(_PROTO, b"").lower(), b"http")
    host = _host_and_port(proxy_values.get(_HOST, b"")) or _host_and_port(host_header)
    details = b";proto=" + scheme
    headers = [(_PROTO, scheme)]
    if host:
        port = _is_port(proxy_values.get(_PORT, b""))
        headers.append((_HOST, host[0]))
        headers.append((_PORT, port[0] if port else host[2] or _DEFAULT_PORTS[scheme]))
        details = (b';host="%b"' if b":" in host[0] else b";host=%b") % host[0] + details
    if client is not _UNKNOWN:
        headers.append((_FOR, b", ".join([hop.text for hop in chain])))
        headers.append((_REAL_IP, client.text))
    nodes = [b"for=" + hop.node + (details if hop is client else b"") for hop in chain]
    headers.append((_FORWARDED, b", ".join(nodes)))
    return headers


def _client(chain: Sequence[_Address]) -> _Address:
    """Return the last address that isn't a trusted proxy, or else the first known address."""
    client = chain[-1]
    for address in reversed(chain):
        if address is _UNKNOWN:
            break
        client = address
        if not address.is_trusted:
            break
    return client
