"""What routers and gateways know about an adopted web service, and its JSON form. Pure.

The routes contain password hashes, so these values never appear in a function's status.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

#: The long poll with which gateways follow each service's `Upstream`, by name.
UPSTREAMS_QUERY = "upstreams"
#: The entry of that reply that lists each `ReportedTraefik`. No service can have this name.
TRAEFIKS_ENTRY = "funker.traefik"
#: The long poll with which gateways follow the list of `ProbeTarget`.
PROBES_QUERY = "probes"
#: How long a Traefik counts as routing to the gateway after it last showed that.
PROVIDER_TIMEOUT_S = 60.0
#: How long a task must have run before Traefik knows it. Its swarm provider polls every 15 s.
TRAEFIK_DISCOVERY_S = 20.0
#: Without a report for this long, awake services go back to Traefik's own routes, because their
#: labels may have gained a login. Traefik needs up to 15 s to find a service that has just woken.
UNCONFIRMED_ROUTES_TIMEOUT_S = 20.0

#: Traefik's provider for swarm services in version 2, and in version 3.
DOCKER_PROVIDER = "docker"
SWARM_PROVIDER = "swarm"

#: The kinds of `Verdict`. Traefik has loaded a copy of the routes that works without a task.
CLEARED = "cleared"
#: Traefik's running configuration shows that such a copy would be unsafe.
OBJECTED = "objected"
#: Nothing shows whether it would be safe.
UNOBSERVED = "unobserved"
#: Traefik doesn't use a router of the copy, so requests for that one bypass the gateway.
DISABLED = "disabled"
#: This Traefik doesn't route to the service, so only the others decide.
IGNORED = "ignored"


class Verdict(NamedTuple):
    """Whether a Traefik lets a service sleep."""

    kind: str = ""
    #: Why not, and what to do about it.
    problem: str = ""
    #: How long gateways have to repeat it before it counts. Until then, the previous one holds.
    delay_s: float = 0.0

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Verdict:
        return cls(**_typed_fields(cls._field_defaults, fields))


class Original(NamedTuple):
    """What Traefik loses while a service has no task, and whose copies its own copy relies on."""

    #: The Traefik service in its labels that leads to its tasks.
    balancer: str = ""
    #: The names of all routers, Traefik services and middlewares in its labels.
    names: Sequence[str] = ()
    #: The host names at which Traefik could connect to it.
    dns_names: Sequence[str] = ()
    #: The services from whose routers its copy could take requests, unless they have a copy too.
    rivals: Sequence[str] = ()
    #: The services that use its middlewares, and lose them unless they have a copy too.
    borrowers: Sequence[str] = ()
    #: Whether its owner has declared that nothing outside of labels refers to it.
    has_routes_in_labels: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Original:
        return cls(**_typed_fields(cls._field_defaults, fields))


class HealthCheck(NamedTuple):
    """Traefik's or Docker's health check of a task, which the gateway performs in their place."""

    path: str = ""
    #: 0 for the service's own port.
    port: int = 0
    uses_tls: bool = False
    method: str = "GET"
    #: With lowercase names.
    headers: Mapping[str, str] = {}
    #: 0 for any status below 400.
    status: int = 0
    interval_s: float = 30.0
    timeout_s: float = 5.0
    #: Whether the response at the end of any redirects decides.
    follows_redirects: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> HealthCheck:
        return cls(**_typed_fields(cls._field_defaults, fields))


class ReportedTraefik(NamedTuple):
    """A Traefik among the swarm's services. The defaults describe one that is unknown."""

    name: str = "Traefik"
    #: The IP addresses of its tasks, on all of its networks.
    addresses: Sequence[str] = ()
    subnets: Sequence[str] = ()
    #: Whether it gets the routes without a token, because `funker up --traefik` has named it.
    is_trusted: bool = False
    #: `KEY=VALUE` for each label that it requires of a service.
    required_labels: Sequence[str] = ()
    #: The provider that reads the labels of services, as in `NAME@swarm`.
    label_provider: str = SWARM_PROVIDER
    #: Whether its options show that all of its routes are in labels.
    has_only_labels: bool = False
    #: The port at which it may serve its API. 0 if its options show that it serves none.
    api_port: int = 8080
    #: Its option `api.basePath`, without a final slash.
    api_base_path: str = ""
    #: Whether that port is published, so that Funker must not add a router to it.
    is_api_port_published: bool = False
    #: Whether its options give an entry point a middleware.
    has_entry_point_middlewares: bool = False
    #: By entry point, a middleware that its options name without a provider.
    unqualified_middlewares: Mapping[str, str] = {}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> ReportedTraefik:
        return cls(**_typed_fields(cls._field_defaults, fields))


class Upstream(NamedTuple):
    """The settings of a service. See `WebSettings` for the fields that it has, too."""

    port: int = 0
    #: The networks from which proxies may send it requests.
    subnets: Sequence[str] = ()
    #: The host names that select it.
    hosts: Sequence[str] = ()
    #: Empty unless Traefik is to get them.
    routes: Mapping[str, Any] = {}
    selectors: Mapping[str, str] = {}
    probe_path: str = ""
    #: The `Host` header of probes. Empty for the task's address.
    probe_host: str = ""
    #: 0 for no limit.
    slots: int = 0
    #: 0 for no limit.
    timeout_s: float = 0.0
    #: The fields of its `Original`. Empty without `routes`.
    original: Mapping[str, Any] = {}
    #: The fields of its `HealthCheck`. Empty if it has none.
    health_check: Mapping[str, Any] = {}
    #: Whether a task may have a health check in Docker, and gets no request before that would pass.
    awaits_docker_check: bool = False
    #: The fields of the `HealthCheck` that equals that check. Empty if only Docker can perform it.
    docker_check: Mapping[str, Any] = {}
    #: The kind of the last `Verdict` that has counted. Empty before the first.
    verdict: str = ""
    #: Whether a task has run for so long that Traefik should have found it.
    is_discovered: bool = False
    #: Whether it stays at zero replicas although it gets requests.
    is_blocked: bool = False
    #: Whether Traefik must not go to the tasks itself while the gateway is down.
    needs_gateway: bool = False
    #: Set by the router if `routes` may lack a new login, but `needs_gateway` keeps them in place.
    has_unconfirmed_routes: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Upstream:
        return cls(**_typed_fields(cls._field_defaults, fields))


class UpstreamTask(NamedTuple):
    """A task whose container is starting or running."""

    id: str = ""
    name: str = ""
    node: str = ""
    address: str = ""
    image: str = ""
    #: False until its container has started, and has passed any health check.
    is_running: bool = False
    #: Whether it is about to be stopped, and has to drain.
    is_leaving: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> UpstreamTask:
        return cls(**_typed_fields(cls._field_defaults, fields))


class UpstreamReport(NamedTuple):
    """The field `upstream` of a function in a SNAPSHOT."""

    settings: Upstream
    tasks: Sequence[UpstreamTask] = ()
    #: Whether the reconciler can't reach the engine, so that `tasks` may be outdated.
    is_stale: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> UpstreamReport:
        """Raises `KeyError`, `TypeError` or `AttributeError`."""
        tasks = tuple(map(UpstreamTask.from_json, fields.get("tasks", ())))
        return cls(Upstream.from_json(fields["settings"]), tasks, bool(fields.get("is_stale")))

    def to_json(self) -> dict[str, Any]:
        tasks = [task._asdict() for task in self.tasks]
        return {"settings": self.settings._asdict(), "tasks": tasks, "is_stale": self.is_stale}


class ProbeTarget(NamedTuple):
    """A task that waits for a gateway to find its server ready, or that has a health check."""

    function: str = ""
    task: str = ""
    address: str = ""
    is_running: bool = False
    #: Whether another container may have the address by now.
    is_stale: bool = False
    is_ready: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> ProbeTarget:
        return cls(**_typed_fields(cls._field_defaults, fields))


class ProbeResult(NamedTuple):
    """What gateways have found out about a task."""

    #: When a probe first passed. 0 if none has.
    ready_at: float = 0.0
    is_ready: bool = False
    #: Why the last probe or connection has failed.
    problem: str = ""


def _typed_fields(defaults: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the known fields. Raises `TypeError` unless each has its default's type."""
    values = {name: fields[name] for name in defaults if name in fields}
    for name, value in values.items():
        expected = type(defaults[name])
        if type(value) is not (list if expected is tuple else expected):
            raise TypeError(f"{name}: {value!r}")
    return values
