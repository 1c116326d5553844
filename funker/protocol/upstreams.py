"""What routers and gateways know about an adopted web service, and its JSON form. Pure.

The routes contain password hashes, so these values never appear in a function's status.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

#: The long poll with which gateways follow each service's `Upstream`, by name.
UPSTREAMS_QUERY = "upstreams"
#: The long poll with which gateways follow the list of `ProbeTarget`.
PROBES_QUERY = "probes"
#: How long a Traefik counts as routing to the gateway after it last showed that.
PROVIDER_TIMEOUT_S = 60.0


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
    """A task that gets no requests until a gateway reports that its server is ready."""

    function: str = ""
    task: str = ""
    address: str = ""
    is_running: bool = False
    #: Whether another container may have the address by now.
    is_stale: bool = False

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> ProbeTarget:
        return cls(**_typed_fields(cls._field_defaults, fields))


def _typed_fields(defaults: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the known fields. Raises `TypeError` unless each has its default's type."""
    values = {name: fields[name] for name in defaults if name in fields}
    for name, value in values.items():
        expected = type(defaults[name])
        if type(value) is not (list if expected is tuple else expected):
            raise TypeError(f"{name}: {value!r}")
    return values
