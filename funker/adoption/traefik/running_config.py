"""Finds in Traefik's API what depends on a service, and whether its copy is enabled. Pure.

References are found by scanning all strings, so options that Funker doesn't know count, too. What
the labels of services say about each other is left to `obstacles` and `priorities`, which also see
the labels of sleeping services.

The configuration has password hashes and tokens, so only names are kept, and the state of copies.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from funker.adoption.finding import Finding
from funker.adoption.traefik.loading_page import break_loading_page, qualified
from funker.adoption.traefik.provider import SERVICE_HEADER, ProvidedService, header_middleware
from funker.adoption.traefik.rules import parse_rule
from funker.protocol.upstreams import DOCKER_PROVIDER, SWARM_PROVIDER, Original

#: The provider of Funker's own document.
_HTTP_PROVIDER = "http"
#: The fields in which Traefik reports on an object, as opposed to those that configure it.
_STATUS_FIELDS = frozenset({"error", "serverStatus", "status", "usedBy", "using"})
#: Finds the host in `scheme://[user@]host`, or in a whole `host:port`.
_hosts_in = re.compile(r"://(?:[^/\s]*@)?([\w.-]+)|^([\w.-]+):\d+$").findall
#: Finds a middleware that Traefik seeks in Funker's document, whose own names all have a dot.
_unqualified_middleware = re.compile(r'middleware "([^".]+)@http" does not exist').search
#: Traefik's error about an invalid user quotes that user's password or hash.
_USER_IN_ERROR = re.compile(r"(?<=User): .*", re.DOTALL)
_MAX_ERROR_CHARS = 300


class _Router(NamedTuple):
    name: str
    rule: str
    #: Empty if it is on all of them.
    entry_points: frozenset[str]


class RunningConfig:
    def __init__(self, rawdata: Any, entry_points: Any, overview: Any) -> None:
        """Takes the JSON of `API_PATHS`. Raises `ValueError` unless it has Traefik's format."""
        #: What refers to each name of the label provider, like "the router admin@file".
        self._referrers: dict[str, str] = {}
        #: What connects to each host name.
        self._clients: dict[str, str] = {}
        #: The routers that are neither in labels nor copies, by priority.
        self._routers: defaultdict[int, list[_Router]] = defaultdict(list)
        #: The routers of copies, by their name in labels and then by what precedes that. Each has
        #: Traefik's error, or "" if it is enabled.
        self._copies: defaultdict[str, dict[str, str]] = defaultdict(dict)
        #: The value of `SERVICE_HEADER` that each middleware of a copy sets.
        self._header_values: dict[str, str] = {}
        try:
            has_swarm = SWARM_PROVIDER in map(str.lower, overview["providers"])
            #: The provider that reads the labels of services.
            self.label_provider = SWARM_PROVIDER if has_swarm else DOCKER_PROVIDER
            self._balancers = {name.lower() for name in rawdata["services"]}
            for section, objects in rawdata.items():
                for name, options in objects.items():
                    self._add(section, name, options)
            self._without_loading_page = {*_without_loading_page(rawdata)}
            for entry_point in entry_points:
                self._add_references(f"the entry point {entry_point['name']}", entry_point)
        except (LookupError, TypeError, AttributeError, RecursionError) as error:
            raise ValueError(f"not Traefik's configuration: {type(error).__name__}") from None

    def has_original(self, original: Original) -> bool:
        """Whether Traefik routes to the service by its own labels."""
        return f"{original.balancer.lower()}@{self.label_provider}" in self._balancers

    def dependent(self, original: Original) -> Finding | None:
        """Return something that would break while the service has no task."""
        for name in original.names:
            if referrer := self._referrers.get(name.lower()):
                return Finding(
                    f"in Traefik, {referrer} uses {name}@{self.label_provider}, which Traefik "
                    "drops while it sleeps",
                    "Move that router to the service's labels, or that middleware out of them",
                )
        for host in original.dns_names:
            if client := self._clients.get(host.lower()):
                return Finding(f"in Traefik, {client} connects to {host}, which wouldn't wake it")
        return None

    def overtaken(self, routes: Mapping[str, Any]) -> Finding | None:
        """Return a router from which a copy could take requests that its original doesn't get."""
        for name, copy in routes["routers"].items():
            entry_points = copy.get("entryPoints", ())
            priority = copy["priority"]
            # The original is one lower. Traefik orders routers of equal priority arbitrarily.
            for rival in (*self._routers.get(priority, ()), *self._routers.get(priority - 1, ())):
                is_apart = (
                    entry_points
                    and rival.entry_points
                    and rival.entry_points.isdisjoint(entry_points)
                )
                if not is_apart and parse_rule(copy["rule"]).overlaps(parse_rule(rival.rule)):
                    return Finding(
                        f"a copy of its router {name} needs priority {priority}, and could then "
                        f"take requests from Traefik's router {rival.name}",
                        "Give the two routers priorities that differ by at least 2",
                    )
        return None

    def disabled(self, service: ProvidedService) -> Finding | None:
        """Return why Traefik doesn't use each router in this version of a service's copy."""
        is_current = self._header_values.get(header_middleware(service)) == service.header_value
        for router in service.routes["routers"]:
            # Traefik may split a router into one for each entry point, with that as a prefix.
            errors = [
                error
                for prefix, error in self._copies.get(router, {}).items()
                if f"-{prefix}".endswith(f"-{service.name}")
            ]
            if not (is_current and errors):
                return Finding(
                    f"hasn't loaded Funker's copy of its router {router}", "See Traefik's log"
                )
            if error := max(errors):
                fix = "Correct that in its labels or in Traefik's configuration"
                if match := _unqualified_middleware(error):
                    fix = qualify_middleware(match[1], self.label_provider)
                return Finding(f"has disabled Funker's copy of its router {router}: {error}", fix)
        return None

    def breaks_loading_page(self, routes: Mapping[str, Any]) -> bool:
        """Whether a middleware of a copy does, including those of its entry points."""
        return not self._without_loading_page.isdisjoint(routes["routers"])

    def _add_copy(self, section: str, name: str, options: Mapping[str, Any]) -> None:
        if section == "routers":
            prefix, _, router = name.rpartition(".")
            error = "; ".join(options.get("error") or ["no reason given"])
            error = _USER_IN_ERROR.sub("", error)[:_MAX_ERROR_CHARS]
            is_enabled = options.get("status") in ("enabled", "warning")
            self._copies[router][prefix] = "" if is_enabled else error
        elif section == "middlewares":
            headers = options.get("headers", {}).get("customRequestHeaders", {})
            self._header_values[name] = headers.get(SERVICE_HEADER, "")

    def _add(self, section: str, name: str, options: Mapping[str, Any]) -> None:
        own_name, _, provider = name.rpartition("@")
        if provider == _HTTP_PROVIDER:
            self._add_copy(section, own_name, options)
            return
        kind = section.lower().removeprefix("tcp").removeprefix("udp").removesuffix("s")
        subject = f"the {kind} {name}"
        for text in _strings(options):
            for in_url, with_port in _hosts_in(text):
                host = (in_url or with_port).lower().removeprefix("tasks.").removesuffix(".")
                self._clients.setdefault(host, subject)
        if provider == self.label_provider:
            return
        self._add_references(subject, options)
        if section == "routers":
            rule = options.get("rule", "")
            router = _Router(name, rule, frozenset(options.get("entryPoints") or ()))
            self._routers[options.get("priority") or len(rule.encode())].append(router)

    def _add_references(self, subject: str, options: Mapping[str, Any]) -> None:
        for text in _strings(options):
            name, _, provider = text.lower().rpartition("@")
            if provider == self.label_provider:
                self._referrers.setdefault(name, subject)


def qualify_middleware(name: str, label_provider: str) -> str:
    """Return the fix for an entry point's middleware that only routers in labels can find."""
    return f"Write {name}@{label_provider} in the middlewares of Traefik's entry point"


def _without_loading_page(rawdata: Any) -> Iterator[str]:
    """Yield the names in labels of the copied routers whose middlewares break that page."""
    for name, router in rawdata.get("routers", {}).items():
        own_name, _, provider = name.rpartition("@")
        references = (qualified(each, name) for each in router.get("middlewares", ()))
        if provider == _HTTP_PROVIDER and break_loading_page(
            references, rawdata.get("middlewares", {})
        ):
            yield own_name.rpartition(".")[2]


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, list):
        for item in value:
            yield from _strings(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if name not in _STATUS_FIELDS:
                yield from _strings(item)
