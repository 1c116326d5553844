"""The gateway's cache of the router's function list. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.gateway.http.types import Header
from funker.gateway.request.public_paths import is_below
from funker.gateway.request.routes import HostNames, Target, target_of
from funker.names.lookup import FunctionNames
from funker.protocol.key_permissions import ASYNC
from funker.protocol.status import FunctionStatus
from funker.spec.access import Access
from funker.spec.route import Address


class CachedFunction(NamedTuple):
    """The properties of a function that determine how its requests are handled."""

    #: Whether the function needs no token. `Authorization` is then passed on to the function.
    is_public: bool = False
    #: Whether requests are proxied directly to the function's web server.
    is_proxied: bool = False
    #: Whether to try proxying a WebSocket handshake, even if no web server is known.
    may_be_proxied: bool = True
    #: Whether the function is a web app: deployed with `--port`, for use in a browser.
    is_app: bool = False
    #: The origins that may call the function (CORS).
    origins: Sequence[str] = ()
    status: FunctionStatus = FunctionStatus()
    #: Path prefixes that need no token.
    open_paths: Sequence[str] = ()
    #: Maps each host name that is redirected to the main one.
    redirects: Mapping[str, str] = {}
    #: Whether the function sees the whole path, including the prefix that selects it.
    keeps_prefix: bool = False
    is_sticky: bool = False
    #: Whether the function gets all `X-Forwarded-*` headers of a trusted proxy.
    forwards_identity: bool = False
    #: Whether the next version can start only after the current replicas have exited.
    stops_first: bool = False
    #: Whether clients without a valid token get a generic message instead of an error's text.
    hides_errors: bool = False
    #: Whether the reconciler lists the function. If not, the other settings are only defaults.
    is_listed: bool = False
    #: Identifies these settings, so that the router can tell when they are outdated.
    access_tag: str = ""
    is_adopted: bool = False

    def is_public_at(self, path: str) -> bool:
        """Whether `path`, as the function sees it, is below one of `open_paths`."""
        return bool(self.open_paths) and is_below(path, self.open_paths)


#: The defaults for a name that matches no function, or more than one.
UNKNOWN = CachedFunction()
#: What all adopted services have in common. The reverse proxy has already checked the client.
_ADOPTED = CachedFunction(is_public=True, is_proxied=True, is_app=True, is_adopted=True)


class FunctionIndex:
    """Looks up functions by any name that can appear in a URL."""

    def __init__(self, functions: Mapping[str, FunctionStatus]) -> None:
        self._functions = functions
        self._names = FunctionNames(
            {name: status.names or () for name, status in functions.items()}
        )
        self._by_name: dict[str, CachedFunction] = {}

    def find(self, name: str) -> CachedFunction:
        if (function := self._by_name.get(name)) is None:
            if len(candidates := self._names.candidates(name)) != 1:
                return UNKNOWN
            function = self._by_name[name] = _from_status(self._functions[candidates[0]])
        return function


def _from_status(status: FunctionStatus) -> CachedFunction:
    http = status.http or {}
    access = Access.from_json(http)
    policy = status.policy
    # Only the router can retry a call, so functions with retries are never proxied.
    is_retried = policy is not None and bool(policy.retries or policy.idempotent)
    # Only replicas report whether they accept leases. Without replicas, infer it from the port.
    has_server = status.visits or (not status.replicas and bool(http.get("port")))
    hosts = [address.host for address in Address.read_all(http)] if http.get("redirect") else []
    return CachedFunction(
        is_public=access.public,
        is_proxied=has_server and not is_retried,
        may_be_proxied=not is_retried,
        is_app=bool(http.get("port")),
        origins=access.origins,
        status=status,
        open_paths=access.paths,
        redirects=dict.fromkeys(hosts[1:], hosts[0]) if hosts else {},
        keeps_prefix=bool(http.get("keep_prefix")),
        is_sticky=bool(http.get("sticky")),
        forwards_identity=access.forwards_identity,
        stops_first=bool(http.get("stop_first")),
        hides_errors=access.hides_errors,
        is_listed=status.http is not None,
        access_tag=status.access_tag or "",
    )


class FunctionCache:
    """Resolves requests to functions."""

    def __init__(self, dashboard_host: str = "") -> None:
        """`dashboard_host` is the dashboard's host name, in addition to the loopback names."""
        self.dashboard_host = dashboard_host
        self.update({})

    def update(self, functions: Mapping[str, FunctionStatus]) -> None:
        self._adopted = {
            name: _ADOPTED._replace(
                status=status, is_sticky=bool((status.http or {}).get("sticky"))
            )
            for name, status in functions.items()
            if status.adopted
        }
        if self._adopted:
            functions = {name: status for name, status in functions.items() if not status.adopted}
        self.hosts = HostNames(functions, self.dashboard_host)
        self._index = FunctionIndex(functions)

    def target(self, headers: Sequence[Header], path: str) -> Target | None:
        """Return the function for a host and path, or None if the request is for the gateway."""
        if target := self.hosts.target(headers, path):
            return target
        return target_of(path) if path.startswith("/function/") else None

    def find(self, name: str) -> CachedFunction:
        return self._index.find(name)

    def function_for(self, target: Target) -> CachedFunction:
        if target.is_adopted:
            return self._adopted.get(target.function, _ADOPTED)
        if target.function == ASYNC:  # the path begins with the job's function
            return CachedFunction(
                origins=self._index.find(target_of(target.path[1:]).function).origins
            )
        return self._index.find(target.function)
