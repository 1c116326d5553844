"""Instructions for connecting a reverse proxy to the gateway's proxy port. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from itertools import zip_longest
from urllib.parse import urlencode

from funker.protocol.key_permissions import TRAEFIK
from funker.spec.adoption.service import ServiceDescription

#: The address at which proxies reach adopted services. compose.yaml sets the port.
UPSTREAM = "funker_gateway:8081"
#: The URL for Traefik's HTTP provider.
ENDPOINT = f"http://{UPSTREAM}/traefik"

#: Traefik's providers that read service labels. Traefik 2 uses `docker` for swarms, too.
_PROVIDERS = ("providers.swarm", "providers.docker")
_VARIABLE_PREFIX = "TRAEFIK_"
_LABEL_CONSTRAINT = re.compile(r"""\s*Label\(\s*[`"]([^`"]+)[`"]\s*,\s*[`"]([^`"]*)[`"]\s*\)\s*""")
_FALSE = ("false", "f", "0")


def instructions(services: Iterable[ServiceDescription], networks: Collection[str]) -> list[str]:
    """Return the lines that say how to set up the proxies on these networks.

    `services` are searched for Traefik, and may be all services of a swarm.
    """
    traefiks = [
        service
        for service in services
        if is_traefik(service) and not set(networks).isdisjoint(service.networks)
    ]
    lines = [
        "For Traefik, create a key, which prints a token:",
        f"    funker keys create traefik --call {TRAEFIK}",
    ]
    for traefik in traefiks or [ServiceDescription(name="Traefik")]:
        lines += _traefik_instructions(traefik)
    return [*lines, f"For other proxies, use the upstream {UPSTREAM}."]


def is_traefik(service: ServiceDescription) -> bool:
    """Whether the service's arguments or environment make it a Traefik that reads labels."""
    return bool(_provider_options(service))


def endpoint_url(traefik: ServiceDescription) -> str:
    """Return the provider's URL, restricted to the services that this Traefik routes to."""
    options = _provider_options(traefik)
    labels = _required_labels(options.get("constraints", "")) or []
    if options.get("exposedbydefault", "").lower() in _FALSE:
        labels.insert(0, "traefik.enable=true")
    query = urlencode([("label", label) for label in dict.fromkeys(labels)], safe="=")
    return f"{ENDPOINT}?{query}" if query else ENDPOINT


def _traefik_instructions(traefik: ServiceDescription) -> list[str]:
    settings = {
        "providers.http.endpoint": endpoint_url(traefik),
        "providers.http.headers.Authorization": "Bearer TOKEN",
    }
    # Traefik ignores its environment variables once it has an argument.
    if _variables(traefik) and not _flags(traefik):
        lines = [f"Then add to the environment of {traefik.name}:"]
        for name, value in settings.items():
            lines.append(f"    {_VARIABLE_PREFIX}{name.upper().replace('.', '_')}={value}")
    else:
        lines = [f"Then add to the arguments of {traefik.name}:"]
        lines += [f"    --{name}={value}" for name, value in settings.items()]
    constraints = _provider_options(traefik).get("constraints", "")
    if _required_labels(constraints) is None:
        lines.append(
            f"That URL ignores the constraints {constraints}. To restrict it to some services, "
            "add the query parameter label=KEY=VALUE."
        )
    return lines


def _required_labels(constraints: str) -> list[str] | None:
    """Return KEY=VALUE for each `Label` of a conjunction. None for any other expression."""
    labels = []
    for term in filter(str.strip, constraints.split("&&")):
        if (match := _LABEL_CONSTRAINT.fullmatch(term)) is None:
            return None
        labels.append(f"{match[1]}={match[2]}")
    return labels


def _provider_options(service: ServiceDescription) -> Mapping[str, str]:
    """Return the options of the provider that reads service labels, without their prefix."""
    options = _variables(service) | _flags(service)
    for provider in _PROVIDERS:
        if own := {
            name.removeprefix(f"{provider}."): value
            for name, value in options.items()
            if f"{name}.".startswith(f"{provider}.")
        }:
            return own
    return {}


def _flags(service: ServiceDescription) -> dict[str, str]:
    """Return the values of `--name=value` and `--name value`, by lowercase name."""
    flags = {}
    for argument, following in zip_longest(service.arguments, service.arguments[1:], fillvalue=""):
        if argument.startswith("--"):
            name, has_value, value = argument.removeprefix("--").partition("=")
            flags[name.lower()] = value if has_value or following.startswith("-") else following
    return flags


def _variables(service: ServiceDescription) -> dict[str, str]:
    """Return the values of Traefik's environment variables, by the names of their flags."""
    return {
        name.removeprefix(_VARIABLE_PREFIX).lower().replace("_", "."): value
        for name, value in service.environment.items()
        if name.startswith(_VARIABLE_PREFIX)
    }
