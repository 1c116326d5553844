"""Finds Traefik labels that keep a service's requests from the gateway, or keep it awake. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from funker.adoption.finding import Finding
from funker.adoption.traefik.index import LabelIndex
from funker.adoption.traefik.label_tree import BOOLEANS
from funker.adoption.traefik.service_labels import (
    GATEWAY_URL,
    LoadBalancer,
    ServiceLabels,
    names_gateway,
)
from funker.protocol.upstreams import DOCKER_PROVIDER, SWARM_PROVIDER

_COMPOSITE_TYPES = ("weighted", "mirroring", "failover", "highestrandomweight")


def route_obstacles(service: ServiceLabels, index: LabelIndex) -> Iterator[Finding]:
    """Yield the reasons why some of a service's requests can't go through the gateway."""
    # A copy would publish a service that Traefik skips, perhaps because of `traefik.enable=no`.
    if (enable := service.root.find("enable")) and enable.value not in BOOLEANS:
        yield Finding(
            "Traefik ignores it, because traefik.enable is neither true nor false", "Correct it"
        )
    yield from _router_obstacles(service)
    for balancer in service.balancers.values():
        yield from _balancer_obstacles(balancer)
    yield from _shared_balancers(service, index)
    if service.leads_to_gateway:
        yield from _host_routing_obstacles(service, index)
    elif service.routers:
        yield from _copy_obstacles(service, index)


def sleep_obstacles(
    service: ServiceLabels, index: LabelIndex, copied: Collection[str], *, has_virtual_ip: bool
) -> Iterator[Finding]:
    """Yield the reasons why Traefik needs a task of the service, given who else is copied."""
    for name in service.balancers:
        if middlewares := index.error_middlewares[name]:
            yield Finding(
                f"it serves the error pages of the middleware {middlewares[0]}, and those "
                "requests don't wake it",
                "Serve the error pages from a service that stays awake",
            )
    if service.uses_virtual_ip:
        if not has_virtual_ip:
            yield Finding(
                "Traefik ignores it, because its lbswarm label needs a virtual IP",
                "Set endpoint_mode to vip, or remove that label",
            )
        return
    if service.leads_to_gateway:
        # Traefik ignores a service that has labels with both prefixes.
        prefix = DOCKER_PROVIDER if service.root.find(DOCKER_PROVIDER) else SWARM_PROVIDER
        fix = f"Add the label traefik.{prefix}.lbswarm=true"
        if not has_virtual_ip:
            fix = "Use server.port and Traefik's HTTP provider instead of server.url"
        yield Finding("Traefik drops its routers while it has no tasks", fix)
    if service.root.find("tls.stores"):
        yield Finding(
            "Traefik drops its traefik.tls.stores labels while it has no tasks",
            "Move them to a service that stays awake, such as Traefik",
        )
    for name in service.middlewares:
        users = (user for user in borrowers(name, service, index) if user not in copied)
        if user := next(users, ""):
            yield Finding(
                f"{user} uses its middleware {name}, which Traefik drops while it sleeps",
                f"Define the middleware on {user} too, or on a service that stays awake",
            )


def is_dropped_in_sleep(middleware: str, service: ServiceLabels, index: LabelIndex) -> bool:
    """Whether Traefik might have no other definition of the middleware while `service` sleeps."""
    return not any(
        definer.uses_virtual_ip or (definer is not service and not definer.uses_gateway)
        for definer in index.middleware_definers[middleware]
    )


def borrowers(middleware: str, service: ServiceLabels, index: LabelIndex) -> list[str]:
    """Return the services whose own routers might lose the middleware if `service` sleeps."""
    if not is_dropped_in_sleep(middleware, service, index):
        return []
    users = index.middleware_users[middleware]
    return [user.name for user in users if middleware not in user.middlewares]


def _router_obstacles(service: ServiceLabels) -> Iterator[Finding]:
    protocols = [protocol for protocol in ("tcp", "udp") if service.root.find(protocol)]
    for protocol in protocols:
        yield Finding(f"it has Traefik labels for {protocol.upper()}, which bypasses the gateway")
    if not service.routers and service.root.find("frontend"):
        yield Finding("its labels are for Traefik 1", "Upgrade to Traefik 2.11 or later")
    elif not service.routers and not protocols:
        yield Finding(
            "it has no Traefik router with a rule, and Funker doesn't know Traefik's default rule",
            "Add a label like traefik.http.routers.NAME.rule=Host(`app.example.com`)",
        )
    for router in service.routers:
        if not router.rule_text:
            yield Finding(
                f"its router {router.name} has no rule, and Funker doesn't know Traefik's default",
                f"Add a label like {router.node.label}.rule=Host(`app.example.com`)",
            )
        if not router.target and service.balancers:
            yield Finding(
                f"its router {router.name} doesn't say which of its Traefik services to use",
                f"Add the label {router.node.label}.service",
            )


def _balancer_obstacles(balancer: LoadBalancer) -> Iterator[Finding]:
    subject = f"its Traefik service {balancer.name}"
    options = f"{balancer.node.label}.loadbalancer"
    for kind in _COMPOSITE_TYPES:
        if balancer.node.find(kind):
            yield Finding(f"{subject} is a {kind} service", "Use a plain load balancer")
    if balancer.scheme != "http":
        yield Finding(
            f"{subject} uses {balancer.scheme}, but the gateway connects with plain HTTP/1.1",
            f"Remove {options}.server.scheme if the server has a port for that",
        )
    if balancer.transport:
        yield Finding(
            f"{subject} has a serversTransport, which the gateway can't apply",
            f"Remove {options}.serverstransport",
        )
    if not balancer.passes_host:
        yield Finding(
            f"{subject} replaces the Host header, but the gateway needs the original",
            f"Remove {options}.passhostheader",
        )
    if balancer.url and balancer.node.text("loadbalancer.server.port"):
        yield Finding(
            f"{subject} has both a URL and a port, which Traefik rejects",
            f"Remove {options}.server.port, and put the port in funker.port",
        )


def _shared_balancers(service: ServiceLabels, index: LabelIndex) -> Iterator[Finding]:
    for name, balancer in service.balancers.items():
        for router in index.foreign_routers[name][:1]:
            yield Finding(
                f"the router {router.name} of {router.owner} leads to its Traefik service {name}",
                f"Move that router's labels to {service.name}",
            )
        for other in index.balancer_definers[name]:
            both_lead_to_gateway = (
                balancer.leads_to_gateway and other.balancers[name].leads_to_gateway
            )
            if other is not service and not both_lead_to_gateway:
                yield Finding(
                    f"it shares the Traefik service {name} with {other.name}",
                    "Give each its own Traefik service",
                )
                break


def _host_routing_obstacles(service: ServiceLabels, index: LabelIndex) -> Iterator[Finding]:
    """Yield the obstacles of labels that lead to the gateway, which then sees only the host."""
    use_provider = "use server.port and Traefik's HTTP provider instead of server.url"
    for router in service.routers:
        if router.balancer and router.rule_text and not router.rule.is_anchored:
            yield Finding(
                f"its router {router.name} matches hosts that its rule doesn't name",
                f"Require Host(`...`) in each alternative of the rule, or {use_provider}",
            )
    if service.root.find(DOCKER_PROVIDER) and service.root.find(SWARM_PROVIDER):
        yield Finding(
            "Traefik ignores it, because it has both traefik.docker and traefik.swarm labels",
            "Rename the traefik.docker labels to traefik.swarm",
        )
    for host in service.hosts:
        if other := next((s for s in index.gateway_hosts[host] if s is not service), None):
            yield Finding(
                f"{other.name} also leads {host} to the gateway, which routes by host alone",
                f"Give each its own host, or {use_provider}",
            )
    for name in index.reachable_middlewares(service):
        for definer in index.middleware_definers[name][:1]:
            if definer.middlewares[name].text("headers.customrequestheaders.host"):
                yield Finding(
                    f"the middleware {name} replaces the Host header, which the gateway needs",
                    f"Remove that header, or {use_provider}",
                )
    for balancer in service.used_balancers:
        if health_check := balancer.node.find("loadbalancer.healthcheck"):
            yield Finding(
                "Traefik would send its health checks to the gateway",
                f"Remove the labels {health_check.label}.*, and set funker.health-path",
            )


def _copy_obstacles(service: ServiceLabels, index: LabelIndex) -> Iterator[Finding]:
    if not service.balancers:
        yield Finding(
            "its Traefik labels name no port",
            "Add the label traefik.http.services.NAME.loadbalancer.server.port",
        )
    elif not service.used_balancers and all(router.target for router in service.routers):
        yield Finding(
            "none of its routers leads to a Traefik service in its own labels",
            f"Set a router's service to {next(iter(service.balancers))}",
        )
    if len(service.ports) > 1:
        ports = ", ".join(map(str, service.ports))
        yield Finding(f"Traefik routes to several of its ports ({ports}), and the gateway to one")
    for balancer in service.balancers.values():
        server = f"{balancer.node.label}.loadbalancer.server"
        if balancer.url:
            yield Finding(
                f"its Traefik service {balancer.name} has a URL, but not all of its routers lead "
                f"to {GATEWAY_URL}",
                "Use that URL in all of its Traefik services"
                if names_gateway(balancer.url)
                else f"Replace {server}.url with {server}.port",
            )
        elif not balancer.port and not any(map(balancer.node.find, _COMPOSITE_TYPES)):
            yield Finding(
                f"its Traefik service {balancer.name} has no valid port", f"Set {server}.port"
            )
    for router in service.routers:
        if other := next((s for s in index.router_definers[router.name] if s is not service), None):
            yield Finding(
                f"{other.name} also defines a router named {router.name}", "Rename one of them"
            )
