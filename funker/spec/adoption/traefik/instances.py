"""Finds Traefik among the services, and reads which services it routes to. Pure.

Only its arguments and environment are visible. A Traefik with a configuration file is assumed to
route to every service that has routers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from itertools import zip_longest
from typing import NamedTuple

from funker.spec.adoption.images import image_name, image_version
from funker.spec.adoption.service import ServiceDescription
from funker.spec.adoption.traefik.label_tree import BOOLEANS
from funker.spec.adoption.traefik.schema import Version

VARIABLE_PREFIX = "TRAEFIK_"
_ENABLE = "traefik.enable"
#: Traefik's providers that read service labels. Traefik 2 uses `docker` for swarms, too.
_PROVIDERS = ("providers.swarm", "providers.docker")
_LABEL_CONSTRAINT = re.compile(r"""\s*Label\(\s*[`"]([^`"]+)[`"]\s*,\s*[`"]([^`"]*)[`"]\s*\)\s*""")


class Traefik(NamedTuple):
    name: str = "Traefik"
    networks: tuple[str, ...] = ()
    #: Empty if unknown.
    version: Version = ()
    #: `KEY=VALUE` for each label that it requires of a service.
    required_labels: tuple[str, ...] = ()
    #: Its constraints, if they are more than a list of required labels.
    other_constraints: str = ""
    #: Whether it is configured by variables. It ignores them once it has an argument.
    reads_environment: bool = False

    def missing_label(self, labels: Mapping[str, str]) -> str:
        """Return a label without which it ignores a service, or ""."""
        return next((each for each in self.required_labels if not has_label(labels, each)), "")


def find_traefiks(services: Iterable[ServiceDescription]) -> list[Traefik]:
    return [_read_traefik(service) for service in services if is_traefik(service)]


def is_traefik(service: ServiceDescription) -> bool:
    return image_name(service.image) == "traefik" or bool(_provider_options(service))


def oldest_version(traefiks: Iterable[Traefik]) -> Version | None:
    return min(filter(None, (traefik.version for traefik in traefiks)), default=None)


def has_label(labels: Mapping[str, str], label: str) -> bool:
    """Whether the labels satisfy `KEY=VALUE`, as Traefik would decide."""
    name, _, value = label.partition("=")
    if label.lower() != f"{_ENABLE}=true":
        return labels.get(name) == value
    return any(BOOLEANS.get(labels[key].lower()) for key in labels if key.lower() == _ENABLE)


def _read_traefik(service: ServiceDescription) -> Traefik:
    options = _provider_options(service)
    constraints = options.get("constraints", "")
    labels = _required_labels(constraints)
    is_opt_in = not BOOLEANS.get(options.get("exposedbydefault", "").lower(), True)
    return Traefik(
        name=service.name,
        networks=service.networks,
        version=image_version(service.image) if image_name(service.image) == "traefik" else (),
        required_labels=tuple(dict.fromkeys([*[f"{_ENABLE}=true"] * is_opt_in, *(labels or ())])),
        other_constraints=constraints if labels is None else "",
        reads_environment=bool(_variables(service)) and not _flags(service),
    )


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
        name.removeprefix(VARIABLE_PREFIX).lower().replace("_", "."): value
        for name, value in service.environment.items()
        if name.startswith(VARIABLE_PREFIX)
    }
