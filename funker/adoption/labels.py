"""Parses the labels of an adopted service. Pure.

funker.enable           `true` adopts the service. Alone, it only records the requests
funker.scale.min        the minimum number of replicas. With 0, the service sleeps when idle (your
                        `replicas`, and 0 for a companion)
funker.scale.max        the maximum number of replicas (20, and 1 with a mount or for a companion,
                        but at least your `replicas`)
funker.scale.idle       the time without load after which it sleeps (5m, and 2s for a companion)
funker.scale.headroom   spare capacity, as for functions (1)
funker.scale.cpu        the CPU use per replica: `70%` of its limit or else of a core, or a number
                        of cores. This label adopts the service, too, and leaves it its own route
funker.scale.pinned     `true` leaves the number of replicas to you
funker.scale.query      a Prometheus query whose value is the load of all replicas
funker.scale.target     the value of that query that one replica can handle
funker.awake-hours      when it doesn't sleep, like `TZ=Europe/Berlin Mon-Fri 08:00-18:00`
funker.needs            the services that must be awake while this one is, separated by commas
funker.port             the server's port (the one in the Traefik labels)
funker.http.host        the host names for which a proxy other than Traefik sends to the gateway
funker.http.sticky      `true` ties each client to one replica with a cookie (as in Traefik)
funker.http.no-wake-paths  the paths whose requests neither wake it nor keep it awake, separated by
                        commas. Each includes the paths below it
funker.http.no-wake-agents  parts of the `User-Agent` of such requests, separated by commas
funker.health-path      a path that returns a status below 400 once the server is ready (the one of
                        Traefik's health check)
funker.slots            the limit of concurrent requests per replica. Without it, a replica is added
                        for every 100 (no limit)
funker.max-inflight     the limit of concurrent requests for all replicas (no limit)
funker.timeout          how long a response may stall, and a replica may drain (no limit, and 5m for
                        draining)
funker.shared-volumes   `true` if its volumes and bind mounts have the same data on all nodes
funker.disposable       the paths in its container whose data may be lost at each sleep, separated
                        by commas. `/` means all
funker.backup           `true` if backups contain its volumes and bind mounts, or the targets of
                        those that they contain, separated by commas
funker.routes-in-labels  `true` if nothing outside of labels refers to it in Traefik. It is needed
                        only where Funker can't read Traefik's API
"""

from __future__ import annotations

import difflib
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from funker.adoption.finding import Finding
from funker.spec import backup_label, disposable
from funker.spec.function import FunctionSettings
from funker.spec.labels import (
    AWAKE_HOURS_LABEL,
    PINNED_LABEL,
    PORT_LABEL,
    read_policies,
)
from funker.spec.parse.values import SpecError, parse_port
from funker.spec.policies.awake_hours import parse_awake_hours
from funker.spec.policies.call_policy import CallPolicy
from funker.spec.policies.cpu_target import NO_TARGET, parse_cpu_target
from funker.spec.policies.scale_policy import ScalePolicy
from funker.spec.reserved_names import SHARED_VOLUMES
from funker.spec.route import parse_hosts, split_list
from funker.spec.settings_table import HOST_LABEL, MAX_INFLIGHT_LABEL, POLICY_SETTINGS, SETTINGS

ENABLE = "funker.enable"
MIN = "funker.scale.min"
MAX = "funker.scale.max"
CPU = "funker.scale.cpu"
#: Either of them adopts a service.
ADOPTING_LABELS = (ENABLE, CPU)
PINNED = PINNED_LABEL
QUERY = "funker.scale.query"
TARGET = "funker.scale.target"
NEEDS = "funker.needs"
PORT = PORT_LABEL
HOST = HOST_LABEL
HEALTH_PATH = "funker.health-path"
DISPOSABLE = disposable.LABEL
ROUTES_IN_LABELS = "funker.routes-in-labels"
STICKY = "funker.http.sticky"
ALLOW_IPS = SETTINGS["allow_ip"].label
_SLOTS = "funker.slots"
_TIMEOUT = "funker.timeout"
_SCALE_FIELDS = {f"funker.scale.{name}": name for name in ScalePolicy.model_fields if name != "cpu"}
#: The HTTP settings that mean the same as for a web app.
_HTTP_ROWS = (
    SETTINGS["no_wake_path"],
    SETTINGS["no_wake_agent"],
    *(row for row, policy in POLICY_SETTINGS.items() if policy.adopted != "unsupported"),
)
_KNOWN = (
    *(ENABLE, *_SCALE_FIELDS, CPU, PINNED, QUERY, TARGET, NEEDS),
    *(SHARED_VOLUMES, DISPOSABLE, backup_label.LABEL, ROUTES_IN_LABELS),
    *(AWAKE_HOURS_LABEL, *(row.label for row in _HTTP_ROWS)),
    *(PORT, HOST, STICKY, HEALTH_PATH, _SLOTS, MAX_INFLIGHT_LABEL, _TIMEOUT),
)
_REQUEST_LABELS = (ENABLE, PORT, "funker.http.", HEALTH_PATH, _SLOTS, MAX_INFLIGHT_LABEL, _TIMEOUT)
_TRUE = ("true", "1", "yes", "on")
_FALSE = ("false", "0", "no", "off", "")
#: Queries are sent every few seconds, and stored in every catalogue.
MAX_QUERY_CHARS = 4096

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Metric:
    query: str
    #: The query's value per replica.
    target: float


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptionLabels:
    """The values of the labels. An invalid one is in `errors`, and has its default."""

    #: The numeric fields of a `ScalePolicy` that are set.
    scale: Mapping[str, float]
    cpu: str
    is_pinned: bool
    awake_hours: str
    #: The valid labels of `_HTTP_ROWS`, and invalid admission policies, which may close it.
    http_labels: Mapping[str, str]
    metric: Metric | None
    port: int | None
    hosts: tuple[str, ...]
    is_sticky: bool
    probe_path: str
    slots: int | None
    calls: CallPolicy
    timeout_s: float | None
    has_shared_volumes: bool
    disposable_paths: tuple[str, ...]
    has_routes_in_labels: bool
    errors: tuple[Finding, ...]
    #: The labels that have no effect.
    ignored: tuple[Finding, ...]


def _enable_value(labels: Mapping[str, str]) -> str:
    """Return the value of `funker.enable`, which a CPU target implies."""
    has_target = labels.get(CPU, "").strip().lower() not in NO_TARGET
    return labels.get(ENABLE, "true" if has_target else "").strip().lower()


def without_adoption(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a service that can't be adopted, without those that ask for it."""
    return {
        name: text for name, text in labels.items() if name != CPU and not is_enable_label(name)
    }


def has_enable_label(labels: Mapping[str, str]) -> bool:
    """Whether `funker.enable` is set to anything but false. It may be invalid."""
    return _enable_value(labels) not in _FALSE


def is_enable_label(name: str) -> bool:
    """Whether a name is `funker.enable`, or a common misspelling of it."""
    return name.strip().lower() in (ENABLE, f"{ENABLE}d")


def misspelled_enable_label(labels: Mapping[str, str]) -> str:
    """Return a label such as `funker.enabled` that stands in for `funker.enable`, or ""."""
    if ENABLE in labels:
        return ""
    names = filter(is_enable_label, labels)
    return next((name for name in names if labels[name].strip().lower() not in _FALSE), "")


def asks_for_adoption(labels: Mapping[str, str], container_labels: Mapping[str, str]) -> bool:
    """Whether the user has tried to adopt a service, even if the label has no effect."""
    return (
        has_enable_label(labels)
        or has_enable_label(container_labels)
        or bool(misspelled_enable_label(labels))
    )


def is_enabled(labels: Mapping[str, str]) -> bool:
    return _enable_value(labels) in _TRUE


def uses_gateway(labels: Mapping[str, str]) -> bool:
    """Whether an adopted service has a label that needs its requests to pass the gateway."""
    has_request_label = any(name.startswith(_REQUEST_LABELS) for name in labels)
    return is_enabled(labels) and (has_request_label or read_labels(labels).scale.get("min") == 0)


def own_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that are meant for Funker."""
    return {name: value for name, value in labels.items() if name.startswith("funker.")}


def shares_volumes(labels: Mapping[str, str]) -> bool:
    """Whether a function or a service may use the volumes of whichever node it runs on."""
    return labels.get(SHARED_VOLUMES, "").strip().lower() in _TRUE


def read_needs(labels: Mapping[str, str]) -> list[str]:
    """Return the names in `funker.needs`, which any service may have."""
    return split_list(labels.get(NEEDS, "").replace(" ", ","))


def read_labels(labels: Mapping[str, str]) -> AdoptionLabels:
    errors: list[Finding] = []

    def read(label: str, parse: Callable[[str], T]) -> T | None:
        if not (text := labels.get(label, "").strip()):
            return None
        try:
            return parse(text)
        except SpecError as error:
            errors.append(Finding(f"label {label}: {error.problem}", error.hint.rstrip(".")))
            return None

    read(ENABLE, _parse_switch)
    scale = {field: read(label, _scale_parser(field)) for label, field in _SCALE_FIELDS.items()}
    query = read(QUERY, _parse_query)
    target = read(TARGET, _parse_target)
    if (QUERY in labels) != (TARGET in labels):
        errors.append(Finding(f"it has only one of {QUERY} and {TARGET}", "Set both"))
    limit = labels.get(MAX_INFLIGHT_LABEL, "").strip()
    policies = read_policies({MAX_INFLIGHT_LABEL: limit} if limit else {})
    errors += [Finding(problem.rstrip(".")) for problem in policies.problems]
    slots = read(_SLOTS, lambda text: _function_settings(slots=text).slots)
    http_labels = {
        row.label: labels[row.label]
        for row in _HTTP_ROWS
        if read(row.label, partial(_parse_http_label, row.field))
        or (row.policy and row.label in labels)
    }
    if ALLOW_IPS in labels and not labels[ALLOW_IPS].strip():
        errors.append(Finding(f"label {ALLOW_IPS}: it is empty, and allows nobody", "Remove it"))
    return AdoptionLabels(
        scale={field: value for field, value in scale.items() if value is not None},
        cpu=read(CPU, parse_cpu_target) or "",
        is_pinned=bool(read(PINNED, _parse_switch)),
        awake_hours=read(AWAKE_HOURS_LABEL, parse_awake_hours) or "",
        http_labels=http_labels,
        metric=Metric(query, target) if query and target else None,
        port=read(PORT, lambda text: parse_port(text, field=PORT)),
        hosts=tuple(split_list(read(HOST, lambda text: parse_hosts(text.lower())) or "")),
        is_sticky=bool(read(STICKY, _parse_switch)),
        probe_path=read(HEALTH_PATH, lambda text: _function_settings(health_path=text).health_path)
        or "",
        slots=slots,
        calls=policies.calls,
        timeout_s=read(_TIMEOUT, lambda text: _function_settings(timeout=text).timeout),
        has_shared_volumes=bool(read(SHARED_VOLUMES, _parse_switch)),
        disposable_paths=read(DISPOSABLE, disposable.parse_paths) or (),
        has_routes_in_labels=bool(read(ROUTES_IN_LABELS, _parse_switch)),
        errors=tuple(errors),
        ignored=tuple(
            _ignored(label)
            for label in sorted(labels)
            if label.lower().startswith("funker.") and label not in _KNOWN
        ),
    )


def _function_settings(**fields: str) -> FunctionSettings:
    """Validate values as those of a web app's options. Raises `SpecError`."""
    return FunctionSettings.model_validate({"isolation": "none", **fields})


def _parse_http_label(field: str, text: str) -> FunctionSettings:
    return _function_settings(**{field: text})


def _scale_parser(field: str) -> Callable[[str], float]:
    # The range is checked later, because the default of each bound depends on the service.
    widest = {"min": 0, "max": 10_000}
    return lambda text: getattr(ScalePolicy.model_validate({**widest, field: text}), field)


def _parse_switch(text: str) -> bool:
    if text.lower() not in (*_TRUE, *_FALSE):
        raise SpecError("", f'"{text}" is neither true nor false', hint="Write true or false.")
    return text.lower() in _TRUE


def _parse_query(text: str) -> str:
    if len(text) > MAX_QUERY_CHARS:
        problem = f"it has more than {MAX_QUERY_CHARS} characters"
        raise SpecError(QUERY, problem, hint="Use a recording rule.")
    return text


def _parse_target(text: str) -> float:
    try:
        target = float(text)
    except ValueError:
        target = math.nan
    if not 0 < target < math.inf:
        raise SpecError(TARGET, f'"{text}" isn\'t a positive number', hint="Write it like 0.5.")
    return target


def _ignored(label: str) -> Finding:
    problem = f"label {label} doesn't apply to an adopted service"
    if close := difflib.get_close_matches(label.lower(), _KNOWN, n=1, cutoff=0.9):
        return Finding(problem, f"Write it as {close[0]}")
    return Finding(problem, "Remove it, or run the service with `funker deploy`")
