"""Builds the document that Traefik's HTTP provider polls. Pure.

The names in it start with the swarm service and a dot. Neither the name of a swarm service nor a
name in a label can contain a dot, so they never collide.

A *tied* copy refers to the Traefik service in the original labels. Traefik then drops it in the
same reload as the original routers, which it does whenever the service has no running task. An
*untied* copy stays, so that requests can wake the service.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

#: Tells the gateway which service a request is for.
SERVICE_HEADER = "Funker-Service"

#: The paths of Traefik's API that the gateway reads.
API_PATHS = ("/api/rawdata", "/api/entrypoints", "/api/overview")

_GATEWAY = "funker-gateway"
_API_ROUTER = "funker-api"
#: No response has this status.
_UNUSED_STATUS = "999"
_HEALTH_INTERVAL = "2s"
_HEALTH_TIMEOUT = "1900ms"  # some versions lengthen the interval unless it exceeds the timeout


class ProvidedService(NamedTuple):
    #: The swarm service.
    name: str
    port: int
    #: `Routing.routes`.
    routes: Mapping[str, Any]
    #: The value of `SERVICE_HEADER`, signed by the gateway.
    header_value: str
    #: The original's Traefik service, like `wiki@swarm`. Empty if the copy is untied.
    tied_to: str = ""
    #: See `Upstream.needs_gateway`.
    needs_gateway: bool = False


class ApiAccess(NamedTuple):
    """Who may read Traefik's API."""

    #: A secret host name. Unlike a header, it has the same matcher in both syntaxes of rules.
    host: str
    subnet: str
    base_path: str = ""


def build_document(
    services: Sequence[ProvidedService],
    *,
    gateway_url: str,
    check_path: str,
    tasks_host: str = "tasks.{name}",
    api_access: ApiAccess | None = None,
) -> dict[str, Any]:
    """Return Traefik's dynamic configuration, which leads the services' routers to the gateway.

    While the gateway fails its health check, they lead to `tasks_host` or to their original
    instead, unless a service needs the gateway.
    """
    routers = {_API_ROUTER: _api_router(api_access)} if api_access else {}
    if not services:
        return {"http": {"routers": routers}} if routers else {}  # Traefik rejects empty sections
    health_check = {"path": check_path, "interval": _HEALTH_INTERVAL, "timeout": _HEALTH_TIMEOUT}
    gateway = {"loadBalancer": {"servers": [{"url": gateway_url}], "healthCheck": health_check}}
    http: dict[str, Any] = {"routers": routers, "middlewares": {}, "services": {_GATEWAY: gateway}}
    for service in sorted(services, key=lambda service: service.name):
        http["routers"] |= _routers(service)
        http["middlewares"] |= _middlewares(service)
        http["services"] |= _load_balancers(service, tasks_host)
    return {"http": http}


def header_middleware(service: ProvidedService) -> str:
    """Return the name of the middleware whose header identifies this version of the copy."""
    return _generated(service, "header")


def _api_router(access: ApiAccess) -> dict[str, Any]:
    paths = " || ".join(f"Path(`{access.base_path}{path}`)" for path in API_PATHS)
    rule = f"Host(`{access.host}`) && ClientIP(`{access.subnet}`) && Method(`GET`) && ({paths})"
    return {"rule": rule, "entryPoints": ["traefik"], "service": "api@internal"}


def _routers(service: ProvidedService) -> dict[str, Any]:
    routers = {}
    failover = _generated(service, "failover")
    for name, router in sorted(service.routes["routers"].items()):
        middlewares = [_qualify(service, reference) for reference in router["middlewares"]]
        if "service" in router:  # leads elsewhere, so the signed header stays out of it
            target = _qualify(service, router["service"])
        else:
            target = _GATEWAY if service.needs_gateway else failover
            middlewares.append(header_middleware(service))
        if service.tied_to and target != failover:  # which refers to the original itself
            middlewares.append(_generated(service, "tie"))
        routers[_qualify(service, name)] = router | {"middlewares": middlewares, "service": target}
    return routers


def _middlewares(service: ProvidedService) -> dict[str, Any]:
    middlewares = {}
    for name, middleware in sorted(service.routes["middlewares"].items()):
        copy = dict(middleware)
        if chain := copy.get("chain"):
            members = [_qualify(service, member) for member in chain["middlewares"]]
            copy["chain"] = {"middlewares": members}
        if (errors := copy.get("errors")) and "service" in errors:
            copy["errors"] = errors | {"service": _qualify(service, errors["service"])}
        middlewares[_qualify(service, name)] = copy
    if service.tied_to:  # changes no response, but Traefik drops its routers without the original
        errors = {"status": [_UNUSED_STATUS], "service": service.tied_to}
        middlewares[_generated(service, "tie")] = {"errors": errors}
    headers = {"customRequestHeaders": {SERVICE_HEADER: service.header_value}}
    return middlewares | {header_middleware(service): {"headers": headers}}


def _load_balancers(service: ProvidedService, tasks_host: str) -> dict[str, Any]:
    def to_tasks(name: str, port: int, *, passes_host: bool = True) -> dict[str, Any]:
        url = f"http://{tasks_host.format(name=name)}:{port}"
        return {"loadBalancer": {"servers": [{"url": url}], "passHostHeader": passes_host}}

    fallback = service.tied_to or _generated(service, "tasks")
    balancers = {
        _generated(service, "failover"): {"failover": {"service": _GATEWAY, "fallback": fallback}}
    }
    if not service.tied_to:
        balancers[fallback] = to_tasks(service.name, service.port)
    for name, other in sorted(service.routes["services"].items()):
        balancer = to_tasks(other["name"], other["port"], passes_host=other["passHostHeader"])
        balancers[_qualify(service, name)] = balancer
    return balancers


def _qualify(service: ProvidedService, reference: str) -> str:
    """Return the document's name for a name in the labels."""
    return reference if "@" in reference else f"{service.name}.{reference}"


def _generated(service: ProvidedService, role: str) -> str:
    """Return the document's name for something that the labels don't have."""
    return f"{service.name}.funker.{role}"
