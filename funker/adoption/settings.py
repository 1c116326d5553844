"""Decides what Funker may do with each adopted service. Pure.

The labels say what the user wants, and `Adoption.scale` what is safe:

- A service whose load Funker can't see, or that its owner has stopped, keeps its replica count.
- A service that nothing would wake, or that could wake without its data, keeps at least one.

Each such limit comes with a finding. These are only the limits that the services' specs show.
Before a service sleeps, the reconciler also needs a verdict on its routes, and an inspection of its
containers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from funker.adoption import labels as label
from funker.adoption.dependencies import Dependencies, looks_up_peers
from funker.adoption.finding import Finding
from funker.adoption.labels import AdoptionLabels, Metric, read_labels
from funker.adoption.service import DataMount, ServiceDescription
from funker.adoption.traefik.instances import Traefik, find_traefiks, oldest_version
from funker.adoption.traefik.routing import Routing, TraefikLabels
from funker.protocol.upstreams import HealthCheck, Original
from funker.spec.attachments import bind_holds_data
from funker.spec.parse.values import SpecError
from funker.spec.policies.call_policy import CallPolicy
from funker.spec.policies.cpu_target import target_cores
from funker.spec.policies.scale_policy import ScalePolicy
from funker.spec.reserved_names import SHARED_VOLUMES
from funker.spec.settings_table import POLICY_SETTINGS

#: How long a companion stays awake after the last service that needs it has stopped.
COMPANION_IDLE_S = 2.0
#: The labels of the admission policies that lapse while the controller is down.
_FAIL_OPEN_POLICIES = frozenset(
    row.label for row, policy in POLICY_SETTINGS.items() if policy.adopted == "fail_open"
)

#: What can wake a service: requests, a query, the services that need it, or nothing.
Kind = Literal["web", "worker", "companion", "other"]


@dataclass(frozen=True, slots=True, kw_only=True)
class WebSettings:
    """How the gateway proxies requests to an adopted service."""

    port: int
    #: The networks that it shares with the gateway. Requests go through the first.
    networks: tuple[str, ...]
    #: Its host names. They select it only if `is_routed_by_host`.
    hosts: tuple[str, ...] = ()
    is_routed_by_host: bool = False
    #: Its routers and middlewares for Traefik's HTTP provider. None if it doesn't need that.
    routes: Mapping[str, Any] | None = None
    #: What Traefik has by the service's own labels. None without `routes`.
    original: Original | None = None
    #: The labels by which a Traefik can select the services that it routes to.
    selectors: Mapping[str, str] = field(default_factory=dict)
    #: From its label, or else from Traefik's health check.
    probe_path: str = ""
    #: Whether that is from its label, which takes the place of Docker's health check in a wake-up.
    has_health_path: bool = False
    health_check: HealthCheck | None = None
    is_sticky: bool = False
    http_labels: Mapping[str, str] = field(default_factory=dict)
    slots: int | None = None
    calls: CallPolicy = field(default_factory=CallPolicy)
    timeout_s: float | None = None

    @property
    def policies(self) -> list[str]:
        """The labels of its admission policies."""
        return _policies_in(self.http_labels)

    @property
    def needs_gateway(self) -> bool:
        """Whether its requests must fail instead of bypassing the gateway."""
        return not _FAIL_OPEN_POLICIES.issuperset(self.policies)

    def bypass_warning(self, reason: str) -> str:
        """Return the warning that Traefik may lead around its policies, or "" if it has none."""
        if self.routes is None or not self.policies:
            return ""
        return f"requests may be bypassing {' and '.join(self.policies)} now: {reason}"


def _policies_in(labels: Mapping[str, str]) -> list[str]:
    return [row.label for row in POLICY_SETTINGS if row.label in labels]


@dataclass(frozen=True, slots=True, kw_only=True)
class Adoption:
    kind: Kind = "other"
    #: The policy that is safe to apply. None if the replica count is left alone.
    scale: ScalePolicy | None = None
    is_pinned: bool = False
    awake_hours: str = ""
    #: None if the gateway can't proxy to it.
    web: WebSettings | None = None
    metric: Metric | None = None
    #: The adopted services that wake before it, by full name.
    companions: tuple[str, ...] = ()
    #: Whether it may wake only after its last task has exited.
    has_data: bool = False
    #: Whether it has data that only the node of its last task has.
    has_local_data: bool = False
    #: The paths in its containers whose data may be lost.
    disposable_paths: tuple[str, ...] = ()
    #: Why `scale` or `web` is less than the labels ask for.
    obstacles: tuple[Finding, ...] = ()
    warnings: tuple[Finding, ...] = ()

    @property
    def awake_replicas(self) -> int:
        """The replicas that it wakes with. A companion may have no load by which to scale up."""
        is_fixed = self.kind == "companion" and not self.has_own_signal
        return self.scale.max if self.scale and is_fixed else 1

    @property
    def has_own_signal(self) -> bool:
        """Whether its load is known even if its requests bypass the gateway."""
        return bool(self.metric or (self.scale and self.scale.cpu))

    @property
    def may_sleep(self) -> bool:
        return self.scale is not None and not self.scale.min and not self.is_pinned


def is_adopted(service: ServiceDescription) -> bool:
    return label.asks_for_adoption(service.labels, service.container_labels)


def read_adoptions(
    services: Sequence[ServiceDescription], gateway_networks: Collection[str]
) -> dict[str, Adoption]:
    """Return the settings of the adopted ones among all services of a swarm, by name."""
    enabled = {service.name: service for service in services if label.is_enabled(service.labels)}
    labels = {name: read_labels(service.labels) for name, service in enabled.items()}
    unreachable = {
        name
        for name, service in enabled.items()
        if {*service.networks}.isdisjoint(gateway_networks)
    }
    traefik = traefik_labels(services, unreachable=unreachable)
    proxies = find_traefiks(services)
    routings = {name: traefik.routing(name) for name in enabled}
    dependencies = Dependencies(services, enabled)
    claimants: defaultdict[str, list[ServiceDescription]] = defaultdict(list)
    for name, service in enabled.items():
        for host in _claimed_hosts(labels[name], routings[name]):
            claimants[host].append(service)
    adoptions = {}
    for service in filter(is_adopted, services):
        name = service.name
        if name in enabled:
            reader = _Reader(service, labels[name], routings[name], dependencies, proxies)
            adoptions[name] = reader.adoption(gateway_networks, claimants)
        else:
            adoptions[name] = Adoption(obstacles=tuple(_why_not_enabled(service)))
    return adoptions


def traefik_labels(
    services: Collection[ServiceDescription], *, unreachable: Collection[str] = ()
) -> TraefikLabels:
    """Read the labels of all services, as the oldest Traefik among them would.

    `unreachable` are the names of those that share no network with the gateway.
    """
    traefiks = find_traefiks(services)
    return TraefikLabels(
        {service.name: service.labels for service in services},
        traefik_version=oldest_version(traefiks),
        unreachable=unreachable,
        without_vip={service.name for service in services if not service.has_virtual_ip},
        entry_point_middlewares=[
            name for each in traefiks for name in each.entry_point_middlewares
        ],
    )


def _why_not_enabled(service: ServiceDescription) -> Iterator[Finding]:
    yield from read_labels(service.labels).errors
    if misspelled := label.misspelled_enable_label(service.labels):
        yield Finding(f"label {misspelled} is misspelled", f"Write it as {label.ENABLE}")
    elif not label.has_enable_label(service.labels):
        is_cpu = label.CPU in service.container_labels
        misplaced = label.CPU if is_cpu else label.ENABLE
        problem = f"{misplaced} is a label of its containers, and not of the service"
        yield Finding(problem, "Move Funker's labels under `deploy:`")


def _claimed_hosts(labels: AdoptionLabels, routing: Routing) -> tuple[str, ...]:
    """Return the host names that select the service on the gateway's proxy port."""
    return tuple(dict.fromkeys((*labels.hosts, *(routing.hosts * routing.leads_to_gateway))))


@dataclass(frozen=True, slots=True)
class _Reader:
    service: ServiceDescription
    labels: AdoptionLabels
    routing: Routing
    dependencies: Dependencies
    traefiks: Sequence[Traefik]

    def adoption(
        self,
        gateway_networks: Collection[str],
        claimants: Mapping[str, Sequence[ServiceDescription]],
    ) -> Adoption:
        labels = self.labels
        shared_networks = [name for name in self.service.networks if name in gateway_networks]
        proxy_obstacles = [*self._proxy_obstacles(shared_networks, claimants)]
        requested, policy_errors = self._requested_policy()
        errors = [*labels.errors, *policy_errors]
        scale, scale_obstacles = self._safe_policy(
            None if errors else requested, is_proxied=not proxy_obstacles
        )
        uses_gateway = label.uses_gateway(self.service.labels) or self.routing.leads_to_gateway
        is_proxied = self._kind == "web" and uses_gateway and not proxy_obstacles
        needs_proxy = not self._has_own_signal or (requested is not None and not requested.min)
        return Adoption(
            kind=self._kind,
            scale=scale,
            is_pinned=labels.is_pinned,
            awake_hours=labels.awake_hours,
            web=self._web_settings(shared_networks) if is_proxied else None,
            metric=labels.metric,
            companions=self.dependencies.companions(self.service.name),
            has_data=bool(self.service.mounts),
            has_local_data=bool(self._local_data),
            disposable_paths=labels.disposable_paths,
            obstacles=(*errors, *(proxy_obstacles if needs_proxy else ()), *scale_obstacles),
            warnings=(
                *labels.ignored,
                *self.dependencies.unknown_needs(self.service.name),
                *self._policy_bypasses(is_proxied=is_proxied),
            ),
        )

    def _policy_bypasses(self, *, is_proxied: bool) -> Iterator[Finding]:
        """Yield the ways in which requests can avoid the gateway, and so an admission policy."""
        policies = _policies_in(self.service.labels)
        if not policies:
            return
        names = " and ".join(policies)
        if not is_proxied:
            yield Finding(f"its requests don't pass the gateway, so they bypass {names}")
        elif ports := self.service.published_ports:
            problem = f"connections to its published port {ports[0]} bypass {names}"
            yield Finding(problem, "Remove `ports:` if nobody needs them")
        elif self.routing.routes is not None:
            problem = (
                f"requests can briefly bypass {names} when Traefik restarts, or when you change "
                "the service's routers"
            )
            if _FAIL_OPEN_POLICIES.issuperset(policies):
                problem += ", and for as long as the controller is down"
            hint = "Use a middleware of Traefik instead, or route it to the gateway's URL"
            yield Finding(problem, hint)

    @property
    def _has_own_signal(self) -> bool:
        return bool(self.labels.metric or self.labels.cpu)

    @property
    def _kind(self) -> Kind:
        if self.routing.is_routed or self.labels.hosts:
            return "web"
        if self.labels.metric:
            return "worker"
        return "companion" if self.dependencies.is_needed(self.service.name) else "other"

    def _proxy_obstacles(
        self,
        shared_networks: Sequence[str],
        claimants: Mapping[str, Sequence[ServiceDescription]],
    ) -> Iterator[Finding]:
        """Yield the reasons why a web service's requests can't go through the gateway."""
        if self._kind != "web":
            return
        yield from self.routing.obstacles
        if not (self.labels.port or self.routing.port or self.routing.obstacles):
            yield Finding("its port is unknown", f"Add the label {label.PORT}")
        networks = self.service.networks
        traefiks = [traefik for traefik in self.traefiks if {*traefik.networks} & {*networks}]
        missing = [traefik.missing_label(self.service.labels) for traefik in traefiks]
        # A copy of its routes would publish what Traefik doesn't.
        if self.routing.routes is not None and traefiks and all(missing):
            yield Finding(f"{traefiks[0].name} ignores it, because it lacks the label {missing[0]}")
        if not networks:
            yield Finding("it is on no overlay network", "Attach it to the proxy's network")
        elif not shared_networks:
            suggestion = self._traefik_network or (networks[0] if len(networks) == 1 else "NETWORK")
            yield Finding(
                "the gateway is on none of its networks",
                f"Run `funker up --proxy-network {suggestion}`",
            )
        for host in _claimed_hosts(self.labels, self.routing):
            # If either got the host, it would also get requests without its own middlewares.
            for rival in claimants[host]:
                if rival is not self.service and {*rival.networks} & {*shared_networks}:
                    yield Finding(
                        f"{rival.name} has the host name {host}, too",
                        "Give each its own host name, or use Traefik's HTTP provider",
                    )

    @property
    def _traefik_network(self) -> str:
        named = self.routing.network
        names = (named, f"{self.service.stack}_{named}")
        return next((name for name in names if name in self.service.networks), "")

    def _web_settings(self, shared_networks: Sequence[str]) -> WebSettings:
        labels = self.labels
        routing = self.routing
        port = labels.port or routing.port
        assert port is not None
        claimed_hosts = _claimed_hosts(labels, routing)
        check = routing.health_check
        return WebSettings(
            port=port,
            networks=tuple(sorted(shared_networks, key=lambda name: name != self._traefik_network)),
            hosts=claimed_hosts or routing.hosts,
            is_routed_by_host=bool(claimed_hosts),
            routes=routing.routes,
            original=routing.original
            and routing.original._replace(
                dns_names=self._dns_names, has_routes_in_labels=labels.has_routes_in_labels
            ),
            selectors={
                name: value
                for name, value in self.service.labels.items()
                if not name.lower().startswith(("traefik.http.", "funker."))
            },
            probe_path=labels.probe_path or (check.path if check else ""),
            has_health_path=bool(labels.probe_path),
            health_check=check,
            is_sticky=labels.is_sticky or routing.is_sticky,
            http_labels=labels.http_labels,
            slots=labels.slots,
            calls=labels.calls,
            timeout_s=labels.timeout_s,
        )

    @property
    def _dns_names(self) -> list[str]:
        names = {self.service.name, *self.service.aliases}
        qualified = (f"{name}.{network}" for name in names for network in self.service.networks)
        return sorted({*names, *qualified})

    def _requested_policy(self) -> tuple[ScalePolicy | None, list[Finding]]:
        """Return the policy in the labels, with the defaults for this kind of service."""
        given = self.labels.scale
        is_companion = self._kind == "companion"
        if not (given or self._has_own_signal or is_companion):
            return None, []
        replicas = self.service.replicas
        if self.service.is_stopped or not (replicas or given.get("min") == 0):
            return None, []
        fields = {"min": min(replicas, given.get("max", replicas))}
        if is_companion:
            fields = {"min": 0, "idle": COMPANION_IDLE_S}
        is_single = self._written_mount if self.labels.cpu else is_companion or self.service.mounts
        default_max = 1 if is_single else ScalePolicy().max
        fields |= {"max": max(default_max, replicas, given.get("min", 1)), **given}
        if fields["min"] > fields["max"]:
            return None, [Finding(f"label {label.MIN} is above {label.MAX}", "Correct one")]
        return ScalePolicy.model_validate({**fields, "cpu": self.labels.cpu}), []

    def _safe_policy(
        self, requested: ScalePolicy | None, *, is_proxied: bool
    ) -> tuple[ScalePolicy | None, list[Finding]]:
        """Return the part of the policy that is safe, and the reasons for leaving out the rest."""
        if requested is None:
            return None, []
        if obstacles := [*self._scale_obstacles(), *self._cpu_obstacles(requested)]:
            return None, obstacles
        if not (is_proxied or self._has_own_signal):
            return None, []
        obstacles = [] if requested.min else [*self._sleep_obstacles()]
        if obstacles or not is_proxied:
            requested = requested.model_copy(update={"min": max(1, requested.min)})
        return requested, [*obstacles, *self._missing_maximum()]

    def _scale_obstacles(self) -> Iterator[Finding]:
        """Yield the reasons why the service must keep its replica count."""
        service = self.service
        if not service.is_replicated:
            yield Finding("its mode isn't `replicated`, so it has no replica count")
        elif service.published_ports and not self._has_own_signal:
            yield self._published_port()
        elif self._kind == "other" and not self.labels.cpu:
            yield Finding(
                "it has no Traefik router, and no service needs it",
                f"Add {label.CPU}, {label.HOST} or {label.QUERY}, or name it in {label.NEEDS}",
            )
        elif not self.labels.scale.get("min") and (evidence := self._cluster_evidence):
            yield Finding(
                f"{evidence}, so it may be a cluster that needs all of them",
                f"Set the label {label.MIN} to the number that it needs",
            )

    def _cpu_obstacles(self, requested: ScalePolicy) -> Iterator[Finding]:
        """Yield the reasons why the service can't follow its CPU target."""
        if not requested.cpu:
            return
        try:
            target_cores(requested.cpu, self.service.cpu_limit)
        except SpecError as error:
            yield Finding(f"label {label.CPU}: {error.problem}", error.hint.rstrip("."))
        if self._local_data and self.service.node_count > 1 and requested.max > 1:
            yield self._missing_data(self._local_data[0], "start")

    def _missing_maximum(self) -> Iterator[Finding]:
        if self.labels.cpu and self._written_mount and "max" not in self.labels.scale:
            yield Finding(
                f"it gets no more replicas, because all would write to {self._written_mount}",
                f"Set the label {label.MAX} to {max(1, self.service.replicas)}, unless the app is "
                "made for that",
            )

    @property
    def _written_mount(self) -> str:
        """The path of a mount to which all replicas would write, or ""."""
        return next((mount.target for mount in self.service.mounts if mount.is_written_by_all), "")

    @property
    def _cluster_evidence(self) -> str:
        """Why its replicas don't seem to be interchangeable, or ""."""
        if any(".Task.Slot" in mount.source for mount in self.service.mounts):
            return "its replicas have a volume each"
        return "its replicas look each other up" if looks_up_peers(self.service) else ""

    def _sleep_obstacles(self) -> Iterator[Finding]:
        """Yield the reasons why the service must keep at least one replica."""
        service = self.service
        if self._kind == "other":
            problem = "it keeps one replica, because CPU use can't wake it"
            yield Finding(
                problem, f"Only a service with requests or a query can have {label.MIN}=0"
            )
        elif service.published_ports:
            yield self._published_port()
        yield from self.routing.sleep_obstacles
        yield from self.dependencies.sleep_obstacles(service.name)
        for mount in service.mounts:
            if ".Task.ID" in mount.source or ".Task.Name" in mount.source:
                problem = f"each task has a new volume at {mount.target}"
                yield Finding(problem, "Give the volume a fixed name")
        for mount in self._local_data if service.node_count > 1 else ():
            yield self._missing_data(mount, "wake")

    def _missing_data(self, mount: DataMount, verb: str) -> Finding:
        data = mount.source if mount.is_bind else f"the volume {mount.source}"
        return Finding(
            f"it could {verb} on another node, where {data} is empty",
            "Add a placement constraint for the node in `docker service ps`, or the label "
            f"{SHARED_VOLUMES}=true if all nodes have it",
        )

    @property
    def _local_data(self) -> list[DataMount]:
        """Its mounts whose content may differ between nodes, and matters."""
        if self.labels.has_shared_volumes:
            return []
        return [
            mount
            for mount in self.service.mounts
            if mount.source
            and not mount.is_shared
            and (not mount.is_bind or bind_holds_data(mount.source, read_only=mount.is_read_only))
        ]

    def _published_port(self) -> Finding:
        return Finding(
            f"connections to its published port {self.service.published_ports[0]} bypass Funker",
            "Remove `ports:` if nobody needs them",
        )
