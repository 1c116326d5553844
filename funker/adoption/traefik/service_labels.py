"""Interprets the Traefik labels of one swarm service, without validating them. Pure.

To tell them from swarm services, Traefik's services are called load balancers in this package.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cached_property

from funker.adoption.labels import uses_gateway
from funker.adoption.traefik.decoding import parse_duration, parse_integer
from funker.adoption.traefik.label_tree import BOOLEANS, LabelNode, parse_labels
from funker.adoption.traefik.rules import Rule, parse_rule
from funker.protocol.defaults import PROXY_PORT
from funker.protocol.upstreams import DOCKER_PROVIDER, SWARM_PROVIDER, HealthCheck
from funker.spec.parse.values import is_port

GATEWAY_URL = f"http://funker_gateway:{PROXY_PORT}"

#: Whether a URL starts with one of the gateway's names, whatever the port.
names_gateway = re.compile(r"https?://(tasks\.)?funker[-_]gateway\b").match
_is_proxy_port = re.compile(rf"http://(tasks\.)?funker[-_]gateway:{PROXY_PORT}/?").fullmatch


def label_name(reference: str) -> str | None:
    """Return the name that a reference has in labels, or None if it is another provider's."""
    name, at, provider = reference.partition("@")
    return name if not at or provider in (DOCKER_PROVIDER, SWARM_PROVIDER) else None


class LoadBalancer:
    """The labels `traefik.http.services.NAME.*`."""

    def __init__(self, node: LabelNode) -> None:
        self.node = node
        self.name = node.name
        self.url = node.text("loadbalancer.server.url")
        port = node.text("loadbalancer.server.port")
        self.port = int(port) if is_port(port) else None
        self.scheme = node.text("loadbalancer.server.scheme").lower() or "http"
        self.transport = node.text("loadbalancer.serverstransport")
        self.passes_host = BOOLEANS.get(node.text("loadbalancer.passhostheader"), True)
        self.health_check = _health_check(node.find("loadbalancer.healthcheck"))
        self.middlewares = node.names("middlewares")
        self.is_sticky = _is_on(node, "loadbalancer.sticky") and _is_on(
            node, "loadbalancer.sticky.cookie"
        )
        self.leads_to_gateway = bool(_is_proxy_port(self.url))


class Router:
    """The labels `traefik.http.routers.NAME.*`."""

    def __init__(self, node: LabelNode, owner: str, balancers: Mapping[str, LoadBalancer]) -> None:
        self.node = node
        self.name = node.name
        #: The swarm service with these labels.
        self.owner = owner
        self.rule_text = node.text("rule")
        self.entry_points = frozenset(node.names("entrypoints"))
        self.middlewares = node.names("middlewares")
        #: The reference to a load balancer. Empty if Traefik has no single one to choose.
        self.target = node.text("service") or (next(iter(balancers)) if len(balancers) == 1 else "")
        #: The target, if the same swarm service defines it.
        self.balancer = balancers.get(label_name(self.target) or "")
        rule_length = len(self.rule_text.encode(errors="replace"))
        self.priority = parse_integer(node.text("priority")) or rule_length

    @cached_property
    def rule(self) -> Rule:
        return parse_rule(self.rule_text)

    @property
    def copy_priority(self) -> int:
        """The lowest priority that outranks this router. Zero would select the default."""
        return self.priority + 1 or 1


class ServiceLabels:
    """What one swarm service tells Traefik."""

    def __init__(self, name: str, labels: Mapping[str, str]) -> None:
        self.name = name
        self.root = root = parse_labels(labels)
        self.uses_gateway = uses_gateway(labels)
        # Traefik exposes services by default, so a missing label may mean either.
        self.is_enabled = BOOLEANS.get(root.text("enable").strip().lower(), True)
        self.network = root.text("swarm.network") or root.text("docker.network")
        #: Whether Traefik uses the virtual IP, and so keeps the labels while there are no tasks.
        self.uses_virtual_ip = BOOLEANS.get(
            root.text("swarm.lbswarm") or root.text("docker.lbswarm"), False
        )
        self.balancers = {node.name: LoadBalancer(node) for node in root.below("http.services")}
        self.routers = [Router(node, name, self.balancers) for node in root.below("http.routers")]
        self.middlewares = {node.name: node for node in root.below("http.middlewares")}

    @property
    def is_routed(self) -> bool:
        sections = self.root.children.keys() - {DOCKER_PROVIDER, SWARM_PROVIDER}
        return self.is_enabled and bool(sections)

    @cached_property
    def used_balancers(self) -> list[LoadBalancer]:
        """The service's own load balancers that its routers lead to."""
        return list(dict.fromkeys(router.balancer for router in self.routers if router.balancer))

    @property
    def leads_to_gateway(self) -> bool:
        used = self.used_balancers
        return bool(used) and all(balancer.leads_to_gateway for balancer in used)

    @property
    def ports(self) -> list[int]:
        return sorted({balancer.port for balancer in self.balancers.values() if balancer.port})

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(host for router in self.routers for host in router.rule.hosts))

    @property
    def used_middlewares(self) -> list[str]:
        """The references in the service's routers and load balancers."""
        users: list[Router | LoadBalancer] = [*self.routers, *self.balancers.values()]
        return [reference for user in users for reference in user.middlewares]


def _health_check(node: LabelNode | None) -> HealthCheck | None:
    if node is None or not node.text("path"):
        return None
    default = HealthCheck()
    headers = {header.name.lower(): header.value for header in node.below("headers")}
    if hostname := node.text("hostname"):
        headers["host"] = hostname
    return HealthCheck(
        path=node.text("path"),
        port=int(node.text("port")) if is_port(node.text("port")) else 0,
        uses_tls=node.text("scheme").lower() == "https",
        method=node.text("method").upper() or default.method,
        headers=headers,
        status=parse_integer(node.text("status")) or 0,
        interval_s=float(parse_duration(node.text("interval")) or default.interval_s),
        timeout_s=float(parse_duration(node.text("timeout")) or default.timeout_s),
    )


def _is_on(node: LabelNode, path: str) -> bool:
    switch = node.find(path)
    return switch is not None and switch.value.lower() in ("", "true")
