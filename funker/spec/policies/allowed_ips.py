"""The networks from which a function accepts HTTP clients (`--allow-ip`). Pure.

An empty list allows all clients.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_network

from funker.names.canaries import canary_of
from funker.spec.parse.values import SpecError
from funker.spec.route import split_list

Network = IPv4Network | IPv6Network

#: Allows nobody, because no client has this address.
NOBODY = ("0.0.0.0/32",)
_HINT = "Write addresses or networks, like `192.0.2.7,10.1.0.0/16,2001:db8::/32`."
#: The bits before the IPv4 address in an IPv4-mapped IPv6 address.
_MAPPED_PREFIX_BITS = 96


def parse_allowed_ips(values: str | Iterable[str]) -> tuple[str, ...]:
    """Parse addresses and networks into CIDR notation. Raises `SpecError`."""
    is_list = isinstance(values, Iterable) and not isinstance(values, str)
    texts = [*values] if is_list else [str(values)]
    if not all(map(split_list, texts)):  # an unset variable must not open the function
        raise SpecError("allow-ip", "it is empty", hint=_HINT)
    return tuple(dict.fromkeys(str(_parse_network(word)) for word in split_list(texts)))


def _parse_network(word: str) -> Network:
    try:
        network = ip_network(word)
    except ValueError as error:
        raise SpecError("allow-ip", str(error), hint=_HINT) from None
    if "%" in word:
        raise SpecError("allow-ip", f"{word} has a zone", hint=_HINT)
    # The gateway sees such clients by their IPv4 address.
    if isinstance(network, IPv6Network) and (mapped := network.network_address.ipv4_mapped):
        return IPv4Network((mapped, network.prefixlen - _MAPPED_PREFIX_BITS))
    return network


@functools.lru_cache(1024)
def _networks(allowed: tuple[str, ...]) -> list[Network]:
    """Return the same addresses as the fewest networks."""
    networks = [ip_network(text) for text in allowed]
    return [
        *collapse_addresses(each for each in networks if isinstance(each, IPv4Network)),
        *collapse_addresses(each for each in networks if isinstance(each, IPv6Network)),
    ]


@functools.lru_cache(4096)
def allows(allowed: tuple[str, ...], cidr: str) -> bool:
    """Whether the list allows a whole network, or an address."""
    inner = ip_network(cidr)
    return not allowed or any(
        inner.network_address in outer and inner.prefixlen >= outer.prefixlen
        for outer in _networks(allowed)
    )


def refusing(lists: Mapping[str, Iterable[str]], address: str) -> frozenset[str]:
    """Return the functions whose lists lack an address, which is empty if it is unknown.

    Includes their canaries, whose call records outlive them.
    """
    names = [name for name in lists if not (address and allows(tuple(lists[name]), address))]
    return frozenset([*names, *map(canary_of, names)])


def shared(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...]:
    """Return a list that allows what both allow."""
    if not (first and second):
        return first or second
    candidates = dict.fromkeys(map(str, (*_networks(first), *_networks(second))))
    both = [cidr for cidr in candidates if allows(first, cidr) and allows(second, cidr)]
    return tuple(both) or NOBODY
