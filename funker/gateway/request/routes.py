"""Finds the function that a request's host and path belong to. Pure.

A function has up to three addresses:

    any host/function/NAME       all functions share this host name
    NAME.localhost               of its own, on the machine that runs the browser
    http_host and http_path      as its deploy says; comes before a NAME.localhost
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from funker.protocol.status import FunctionStatus
from funker.spec.route import Address, host_name

Headers = Iterable[tuple[bytes, bytes]]

_FUNCTION = "/function/"
_ASYNC = "/async-function/"
_LOCAL = ".localhost"
#: The first part of all other paths that the gateway answers itself.
OWN_PATHS = frozenset({"events", "healthz", "mcp", "metrics", "openapi.json", "page", "system"})
#: Names of this machine, at which the gateway shows the page.
LOOPBACK = frozenset({"localhost", "127.0.0.1", "[::1]"})


class Target(NamedTuple):
    """The function that a request is for, and the path that the function sees."""

    function: str
    path: str
    #: Whether the request used the function's own host name.
    own_host: bool = False
    #: False for NAME.localhost if no function NAME is known. Another one may have this host name.
    is_certain: bool = True
    #: The paths below which functions are at the same host name.
    neighbours: tuple[str, ...] = (_FUNCTION[:-1], _ASYNC[:-1])


def target_of(path: str) -> Target:
    name, slash, rest = path.removeprefix(_FUNCTION).partition("/")
    return Target(name.removesuffix(".openfaas-fn"), slash + rest)  # the suffix comes from faas-cli


class HostNames:
    """The functions with their own host names, from the router's list."""

    def __init__(self, functions: Mapping[str, FunctionStatus], page_host: str = "") -> None:
        self._page_hosts = LOOPBACK | {page_host}
        # By host, the longest path first. The reconciler reports no address for two functions.
        self._hosts: dict[str, list[tuple[str, str]]] = {}
        # By the name in lower case, as browsers send host names. Of `Add` and `add`, `add` counts.
        self._names = {name.lower(): name for name in sorted(functions)}
        for function, status in functions.items():
            address = Address.read(status.http or {})
            if address and address.host != page_host:  # a function could read the page's key
                self._hosts.setdefault(address.host, []).append((address.path, function))
            for name in status.names or ():  # a full name comes first
                self._names.setdefault(name.lower(), name)
        for paths in self._hosts.values():
            paths.sort(key=lambda each: -len(each[0]))

    def __contains__(self, host: str) -> bool:
        """Whether a function has this host name."""
        return host in self._hosts or self._local_name(host).lower() in self._names

    def is_page(self, host: str) -> bool:
        """Whether the gateway shows the page at this host name, which no function may have."""
        return host in self._page_hosts and host not in self._hosts

    def target(self, headers: Headers, path: str) -> Target | None:
        """Return the function that a request's host name belongs to, or None."""
        host = host_of(headers)
        for prefix, function in self._hosts.get(host, ()):
            if path == prefix or path.startswith(f"{prefix}/"):
                paths = tuple([each for each, _ in self._hosts[host]])
                return Target(function, path[len(prefix) :], own_host=True, neighbours=paths)
        if host in self._page_hosts or not (name := self._local_name(host)):
            return None
        if path.startswith(_FUNCTION):
            target = target_of(path)
            return target._replace(own_host=True) if target.function == name else None
        if path.startswith(_ASYNC):
            return None
        is_known = name.lower() in self._names
        if not is_known and path[1:].partition("/")[0] in OWN_PATHS:
            return None  # a name that somebody has given to the gateway
        return Target(name, path, own_host=True, is_certain=is_known)

    def is_page_call(self, headers: Headers, path: str) -> bool:
        """Whether a request at a function's NAME.localhost is a job or for another function."""
        if not path.startswith((_FUNCTION, _ASYNC)):
            return False
        name = self._local_name(host_of(headers))
        return name.lower() in self._names and target_of(path).function != name

    def _local_name(self, host: str) -> str:
        """Return NAME for the host NAME.localhost, unless a function was deployed to this host."""
        name = host.removesuffix(_LOCAL)
        if name == host or "." in name or host in self._hosts:
            return ""
        return self._names.get(name, name)


def host_of(headers: Headers) -> str:
    """Return the host name of a request. Empty: the request names none."""
    for name, value in headers:
        if name == b"host":
            return _host_name(value)
    return ""


@functools.lru_cache(4096)
def _host_name(header: bytes) -> str:
    return host_name(header.decode("latin-1"))
