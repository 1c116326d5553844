"""Finds Traefik labels of a function that conflict with the gateway. Pure.

Traefik sends the requests of a service's routers straight to its tasks, and drops these routers and
their middlewares while the service has no tasks. The gateway applies no middlewares.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.labels import read_http, read_policies, write_policies

#: What to do about any conflict.
FIX = "Move its Traefik routers to funker_gateway, as in docs/guides/https.md#traefik"

_router_label = re.compile(r"traefik\.(http|tcp|udp)\.routers\.([^.]+)\.(.+)").fullmatch
_server_label = re.compile(r"traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.url").fullmatch
_is_gateway_url = re.compile(r"https?://(tasks\.)?funker[-_]gateway\b").match


def deploy_warnings(spec: FunctionSpec) -> tuple[str, ...]:
    """Return a warning for each conflict of a function that is about to be deployed."""
    problems = conflicts(spec.labels | write_policies(spec))
    return tuple(f"{spec.name}: {problem}. {FIX}" for problem in problems)


def conflicts(service_labels: Mapping[str, str]) -> Iterator[str]:
    """Yield a description of each conflict between Funker's and Traefik's labels."""
    labels = {
        name.lower(): value.strip()
        for name, value in service_labels.items()
        if name.lower().startswith("traefik.")
    }
    if not labels:
        return
    access = Access.from_json(read_http(service_labels))
    scale = read_policies(service_labels).active_scale
    # Traefik exposes services by default, so a missing label may mean either.
    is_enabled = labels.get("traefik.enable", "true").lower() not in ("false", "f", "0")
    direct = _direct_protocols(labels) if is_enabled else set()
    if direct and scale is not None:
        yield (
            "its Traefik labels lead around the gateway, so the autoscaler sees no load, and stops "
            "replicas that are serving requests"
        )
    if "http" in direct and not access.public:
        yield "its Traefik labels lead around the gateway, so these requests need no token"
    if is_enabled and not direct and scale is not None and not scale.min:
        yield "Traefik drops the routers and middlewares in its labels while it has no replicas"
    if (middlewares := _middlewares(labels)) and (access.public or access.paths):
        yield (
            "the gateway serves it to anyone, without the middlewares in its Traefik labels: "
            f"{', '.join(middlewares)}"
        )


def _direct_protocols(labels: Mapping[str, str]) -> set[str]:
    """Return the protocols for which a router leads to the service's own tasks."""
    routers = {match.group(1, 2) for name in labels if (match := _router_label(name))}
    # Without a router of its own, the service gets a default one for HTTP.
    return {
        protocol
        for protocol, router in routers or {("http", "")}
        if protocol != "http" or _leads_to_tasks(router, labels)
    }


def _leads_to_tasks(router: str, labels: Mapping[str, str]) -> bool:
    services = {name.split(".")[3] for name in labels if name.startswith("traefik.http.services.")}
    if service := labels.get(f"traefik.http.routers.{router}.service", "").lower():
        services &= {service.removesuffix("@swarm").removesuffix("@docker")}
        if not services:  # defined elsewhere, like the gateway's
            return False
    through_gateway = {
        match[1]
        for name, url in labels.items()
        if (match := _server_label(name)) and _is_gateway_url(url)
    }
    return not services or not services <= through_gateway


def _middlewares(labels: Mapping[str, str]) -> list[str]:
    """Return the names of the middlewares that the service's HTTP routers use."""
    lists = [
        value
        for name, value in labels.items()
        if (match := _router_label(name)) and match.group(1, 3) == ("http", "middlewares")
    ]
    return sorted({name.strip() for names in lists for name in names.split(",")} - {""})
