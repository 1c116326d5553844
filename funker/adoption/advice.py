"""Proposes the labels with which services sleep, and says why the others can't. Pure.

Only `read_adoptions` decides that a service can sleep: the proposed labels are added to the
descriptions, and it is asked what the reconciler would do with them. This module may withhold a
proposal, but never promises more than that.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from funker.adoption import labels as label
from funker.adoption.cautions import find_cautions, find_slow_check, find_unsaved_data
from funker.adoption.dependencies import (
    COMMAND,
    Dependencies,
    all_needs,
    forward_auth_hosts,
    mentioned_hosts,
)
from funker.adoption.finding import Finding
from funker.adoption.inventory import Inventory, InventoryItem
from funker.adoption.roles import (
    INFRASTRUCTURE,
    STORES,
    Role,
    background_work,
    is_web_server,
    role_of,
)
from funker.adoption.service import ServiceDescription
from funker.adoption.settings import Adoption, Kind, read_adoptions, traefik_labels
from funker.adoption.traefik.instances import has_routers
from funker.adoption.usage import DEPENDS_ON, Use, find_uses
from funker.names.lookup import short
from funker.protocol.defaults import PROXY_PORT

_ROLE_OBSTACLES = {
    Role.PROXY: Finding("it is a proxy, which has to accept connections at all times"),
    Role.FORWARD_AUTH: Finding("other services seem to ask it about logins, so it has to be awake"),
    Role.WORKER: Finding(
        "it looks like a worker, which no request would wake",
        f"Scale it by its queue, with {label.QUERY} and {label.TARGET}",
    ),
    Role.SCHEDULER: Finding("it seems to run on a schedule, which no request would wake"),
    Role.ONE_SHOT: Finding("it seems to run once and exit"),
}
_is_caddy_label = re.compile(r"caddy(_\d+)?").fullmatch
_is_proxy_network_name = re.compile(r"traefik|proxy|public|ingress|front|web|gw", re.I).search


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceAdvice:
    item: InventoryItem
    #: Whether it sleeps once all proposed labels are added and the swarm is set up.
    can_sleep: bool
    kind: Kind = "other"
    #: The labels to add. One that the service already has is to be replaced.
    labels: Mapping[str, str]
    #: The services with which it wakes, by full name.
    needed_by: tuple[str, ...] = ()
    obstacles: tuple[Finding, ...] = ()
    cautions: tuple[Finding, ...] = ()
    #: What applies in addition if the service can run on several nodes.
    on_several_nodes: tuple[Finding, ...] = ()

    @property
    def is_adopted(self) -> bool:
        return label.is_enabled(self.item.description.labels)


@dataclass(frozen=True, slots=True, kw_only=True)
class Advice:
    services: tuple[ServiceAdvice, ...]
    #: The networks that the gateway has yet to join.
    proxy_networks: tuple[str, ...]
    #: The networks on which Traefik has to use its HTTP provider.
    provider_networks: frozenset[str]

    @property
    def memory_limits(self) -> int:
        """The sum of the limits of all replicas that can sleep, in bytes."""
        return sum(item.memory_limit * item.description.replicas for item in self._sleepers)

    @property
    def memory_reservations(self) -> int:
        return sum(item.memory_reservation * item.description.replicas for item in self._sleepers)

    @property
    def _sleepers(self) -> list[InventoryItem]:
        return [service.item for service in self.services if service.can_sleep]


def advise(inventory: Inventory, *, stack: str | None = None) -> Advice:
    """Return advice for the services of one stack, or of all. The others stay as they are."""
    return _Advisor(inventory, stack).advice()


class _Advisor:
    def __init__(self, inventory: Inventory, stack: str | None) -> None:
        self._items = {item.name: item for item in inventory.items}
        self._services = {item.name: item.description for item in inventory.items}
        self._selected = [
            item.name
            for item in inventory.items
            if item.is_adoptable and stack in (None, item.description.stack)
        ]
        traefik = traefik_labels(self._services.values())
        self._routings = {name: traefik.routing(name) for name in self._services}
        self._labels = {
            name: label.read_labels(service.labels) for name, service in self._services.items()
        }
        self._web = {
            name
            for name in self._services
            if self._routings[name].is_routed or self._labels[name].hosts
        }
        self._roles = {
            name: role_of(item, is_web=name in self._web) for name, item in self._items.items()
        }
        portal_hosts = {
            host for service in self._services.values() for host in forward_auth_hosts(service)
        }
        for name in self._web:
            if not portal_hosts.isdisjoint(
                (*self._routings[name].hosts, *self._labels[name].hosts)
            ):
                self._roles[name] = Role.FORWARD_AUTH
        self._uses = find_uses(inventory.items, self._roles)
        self._uses_of: defaultdict[str, list[Use]] = defaultdict(list)
        for use in self._uses:
            self._uses_of[use.used].append(use)
        self._joined_networks = inventory.gateway_networks
        self._proxy_networks = {
            name: network
            for name in self._selected
            if name in self._web and (network := self._network_to_join(name))
        }
        current = self._judge(self._services.values(), self._selected)
        self._already_sleeping = {name for name in current if current[name].may_sleep}

    def advice(self) -> Advice:
        obstacles = {name: [*self._reasons_not_to_propose(name)] for name in self._selected}
        sleepers = self._already_sleeping | {name for name in obstacles if not obstacles[name]}
        # A service that stays awake keeps those awake that it uses, so repeat until none drops out.
        while True:
            needs = self._needs(sleepers)
            proposals = {
                name: self._proposal(name, needs) for name in self._selected if name in sleepers
            }
            services = [
                replace(service, labels={**service.labels, **proposals.get(name, {})})
                for name, service in self._services.items()
            ]
            adoptions = self._judge(services, sleepers)
            dependencies = Dependencies(services, adoptions)
            rejected = {
                name: reasons
                for name in proposals
                if (reasons := self._obstacles(name, adoptions[name], dependencies, sleepers))
            }
            if not rejected:
                break
            # A web service's obstacle may be the proposal for another one, which is now withdrawn.
            rejected = {name: rejected[name] for name in rejected.keys() - self._web} or rejected
            obstacles |= rejected
            sleepers -= rejected.keys()
        on_several_nodes = self._judge(map(self._with_several_nodes, services), sleepers)
        return Advice(
            services=tuple(
                self._sleeper(name, proposals[name], adoptions, on_several_nodes[name], sleepers)
                if name in sleepers
                else ServiceAdvice(
                    item=self._items[name],
                    can_sleep=False,
                    labels={},
                    obstacles=tuple(obstacles[name]),
                )
                for name in self._selected
            ),
            proxy_networks=tuple(sorted(self._networks_to_join(sleepers))),
            provider_networks=frozenset(
                web.networks[0]
                for name in proposals
                if (web := adoptions[name].web) and web.routes is not None
            ),
        )

    def _judge(
        self, services: Iterable[ServiceDescription], proxied: Collection[str]
    ) -> dict[str, Adoption]:
        """Return the reconciler's decisions once the gateway can reach the `proxied` services."""
        return read_adoptions([*services], self._joined_networks | self._networks_to_join(proxied))

    def _networks_to_join(self, names: Collection[str]) -> set[str]:
        return {network for name, network in self._proxy_networks.items() if name in names}

    def _network_to_join(self, name: str) -> str:
        """Return the network through which the proxy reaches it, unless the gateway is on one."""
        service = self._services[name]
        if not self._joined_networks.isdisjoint(service.networks):
            return ""
        named = self._routings[name].network
        proxies = (self._services[name] for name, role in self._roles.items() if role is Role.PROXY)
        proxy_networks = {network for proxy in proxies for network in proxy.networks}
        return max(
            service.networks,
            key=lambda network: (
                network in (named, f"{service.stack}_{named}"),
                network in proxy_networks,
                network not in self._items[name].private_networks,
                bool(_is_proxy_network_name(short(network, service.stack))),
            ),
            default="",
        )

    def _reasons_not_to_propose(self, name: str) -> Iterator[Finding]:
        if name in self._already_sleeping:
            return
        service = self._services[name]
        labels = self._labels[name]
        role = self._roles[name]
        if label.ENABLE in service.labels and not label.has_enable_label(service.labels):
            yield Finding(f"its label {label.ENABLE} is false", "Remove the label")
        elif labels.is_pinned:
            yield Finding(f"it has the label {label.PINNED}", "Remove the label")
        elif labels.cpu and not (labels.metric or name in self._web or self._uses_of[name]):
            yield Finding("it scales by its CPU use, which can't wake it")
        elif minimum := labels.scale.get("min"):
            yield Finding(f"its label {label.MIN} is {minimum:g}", "Set it to 0")
        elif role in INFRASTRUCTURE or (role in _ROLE_OBSTACLES and not labels.metric):
            yield _ROLE_OBSTACLES[role]
        elif role is Role.ALWAYS_ON and not labels.metric:
            yield Finding(f"sleep would stop its {background_work(self._items[name])}")
        elif name not in self._web and has_routers(service.container_labels):
            yield Finding(
                "its Traefik labels are on its containers, where Funker doesn't read them",
                "Move them under `deploy:`",
            )

    def _needs(self, sleepers: Collection[str]) -> dict[str, list[str]]:
        """Return what each service has to name in `funker.needs`, without forming a cycle."""
        needs: dict[str, list[str]] = {name: [] for name in self._services}
        for use in self._uses:
            if use.place == label.NEEDS:
                needs[use.user].append(use.used)
        for user, used, _ in self._uses:
            is_possible = user in self._selected and user in sleepers and used in sleepers
            if is_possible and used not in needs[user] and user not in all_needs(needs, used):
                needs[user].append(used)
        # Leave out the guesses that another companion wakes anyway.
        for user, used, place in self._uses:
            others = [other for other in needs[user] if other != used]
            if not place and any(used in all_needs(needs, other) for other in others):
                needs[user] = others
        return needs

    def _proposal(self, name: str, needs: Mapping[str, list[str]]) -> dict[str, str]:
        """Return the labels that the service lacks."""
        service = self._services[name]
        labels = self._labels[name]
        proposal = {}
        if not label.has_enable_label(service.labels):
            proposal[label.ENABLE] = "true"
        is_needed = any(name in needed for needed in needs.values())
        is_companion = is_needed and name not in self._web and not labels.metric
        if not (is_companion or service.labels.get(label.MIN, "").strip()):
            proposal[label.MIN] = "0"
        stated = {use.used for use in self._uses if use.user == name and use.place == label.NEEDS}
        added = sorted({*needs[name]} - stated, key=lambda n: (self._roles[n] not in STORES, n))
        if added:
            names = (self._name_in_stack(needed, service.stack) for needed in added)
            proposal[label.NEEDS] = ",".join([*label.read_needs(service.labels), *names])
        return proposal

    def _name_in_stack(self, name: str, stack: str) -> str:
        return short(name, stack) if self._services[name].stack == stack else name

    def _obstacles(
        self, name: str, adoption: Adoption, dependencies: Dependencies, sleepers: Collection[str]
    ) -> list[Finding]:
        """Return why the service stays awake even with its proposed labels."""
        uses = self._uses_by_awake_services(name, sleepers)
        if name in self._already_sleeping:
            uses = [use for use in uses if use.place == label.NEEDS]
        has_sleeping_user = any(use.user in sleepers for use in self._uses_of[name])
        in_use = [_in_use(uses, could_be_companion=has_sleeping_user)] if uses else []
        data = [*find_unsaved_data(self._items[name], self._roles[name])]
        if adoption.may_sleep or (in_use and adoption.kind in ("companion", "other")):
            return [*in_use, *data]
        if adoption.kind == "other" and (behind_proxy := self._behind_other_proxy(name)):
            return [behind_proxy, *data]
        in_use = in_use or [*self._mutual_uses(name, dependencies, sleepers)]
        # Their fix is `funker.needs`, which doesn't help in a cycle or if the caller never sleeps.
        superseded = {*dependencies.caller_obstacles(name)} if in_use else set()
        obstacles = [finding for finding in adoption.obstacles if finding not in superseded]
        if not self._services[name].replicas or self._services[name].is_stopped:
            obstacles.append(Finding("it is stopped", "Give it at least one replica"))
        return [*obstacles, *in_use, *data] or [Finding("its labels keep it awake")]

    def _behind_other_proxy(self, name: str) -> Finding | None:
        """Return how to adopt an app that seems to get its requests from Caddy or nginx."""
        service = self._services[name]
        proxies = [
            other.name
            for other in self._items.values()
            if self._roles[other.name] is Role.PROXY
            and is_web_server(other)
            and {*other.description.networks} & {*service.networks}
        ]
        if any(map(_is_caddy_label, service.labels)):
            proxies.append("Caddy")
        if not proxies or self._roles[name] is not Role.APP or service.published_ports:
            return None
        return Finding(
            f"it may be behind {proxies[0]}, whose requests don't pass Funker",
            f"Make funker_gateway:{PROXY_PORT} its upstream, and add {label.HOST} and {label.PORT}",
        )

    def _mutual_uses(
        self, name: str, dependencies: Dependencies, sleepers: Collection[str]
    ) -> Iterator[Finding]:
        needs = {other: dependencies.needs(other) for other in self._services}
        for user, _, place in self._uses_of[name]:
            is_direct = place not in ("", DEPENDS_ON, label.NEEDS)
            if is_direct and user in sleepers and user in all_needs(needs, name):
                yield Finding(f"it and {user} connect to each other, so neither can wake first")

    def _uses_by_awake_services(self, name: str, sleepers: Collection[str]) -> list[Use]:
        return [
            use
            for use in self._uses_of[name]
            # On a web service, `depends_on` usually means no more than an order of starting.
            if use.user not in sleepers and not (use.place == DEPENDS_ON and name in self._web)
        ]

    def _scheduled_requests(self, hosts: Collection[str]) -> Iterator[Finding]:
        for name, service in self._services.items():
            is_scheduler = self._roles[name] is Role.SCHEDULER
            if is_scheduler and any(
                host in hosts and place == COMMAND for host, place in mentioned_hosts(service)
            ):
                problem = f"{name} sends it requests, which may keep it awake"
                yield Finding(problem, "Send them less often")

    def _with_several_nodes(self, service: ServiceDescription) -> ServiceDescription:
        is_unknown = self._items[service.name].may_have_more_nodes
        return replace(service, node_count=2) if is_unknown else service

    def _sleeper(
        self,
        name: str,
        proposal: Mapping[str, str],
        adoptions: Mapping[str, Adoption],
        on_several_nodes: Adoption,
        sleepers: Collection[str],
    ) -> ServiceAdvice:
        item = self._items[name]
        adoption = adoptions[name]
        cautions = [*find_cautions(item, self._roles[name]), *adoption.warnings]
        if uses := self._uses_by_awake_services(name, sleepers):
            cautions.append(_in_use(uses))
        if adoption.web:
            cautions += self._scheduled_requests(adoption.web.hosts)
            cautions += find_slow_check(item)
        if label.own_labels(item.description.container_labels):
            problem = "Funker's labels have no effect outside `deploy:`"
            cautions.append(Finding(problem, "Move them there"))
        known = {*adoption.obstacles, *adoption.warnings}
        return ServiceAdvice(
            item=item,
            can_sleep=True,
            kind=adoption.kind,
            labels=proposal,
            needed_by=tuple(user for user in adoptions if name in adoptions[user].companions),
            cautions=tuple(cautions),
            on_several_nodes=tuple(
                finding
                for finding in (*on_several_nodes.obstacles, *on_several_nodes.warnings)
                if finding not in known
            ),
        )


def _in_use(uses: Collection[Use], *, could_be_companion: bool = False) -> Finding:
    """Describe the uses by services that stay awake. Guesses count only if there is no other."""
    stated = [f"{use.user} ({use.place})" for use in uses if use.place]
    users = stated or [use.user for use in uses]
    listed = " and ".join(users) if len(users) <= 2 else f"{users[0]} and {len(users) - 1} more"
    stays = "stays" if len(users) == 1 else "stay"
    if stated:
        return Finding(f"it is used by {listed}, which {stays} awake")
    fix = f"If only sleeping services do, add {label.ENABLE}=true, and name it in {label.NEEDS}"
    problem = f"it shares a network with {listed}, which {stays} awake and may use it"
    return Finding(problem, fix if could_be_companion else "")
