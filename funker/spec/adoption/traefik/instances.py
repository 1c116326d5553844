"""Finds Traefik among the services, and reads its static configuration. Pure.

Only its arguments and environment are visible. Traefik ignores both if it finds a configuration
file, and its environment if it has arguments.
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
from funker.spec.adoption.traefik.service_labels import (
    DOCKER_PROVIDER,
    SWARM_PROVIDER,
    names_gateway,
)
from funker.spec.parse.values import is_port
from funker.spec.route import split_list

VARIABLE_PREFIX = "TRAEFIK_"
_ENABLE = "traefik.enable"
#: Traefik's providers that read service labels. Traefik 2 uses `docker` for swarms, too.
_PROVIDERS = ("providers.swarm", "providers.docker")
#: The options below `providers` that aren't a provider.
_PROVIDER_SETTINGS = ("providersthrottleduration", "precedence")
#: The port of the entry point `traefik`, unless that has an address.
DEFAULT_API_PORT = 8080
_is_entry_point_middlewares = re.compile(
    r"entrypoints\.[^.]+\.http\.middlewares(\[\d+])?"
).fullmatch
_is_configuration_file = re.compile(r"(/etc/traefik/|/)?traefik\.(ya?ml|toml)").fullmatch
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
    #: Its arguments or variables, by the lowercase names of their flags. Empty if it seems to have
    #: a configuration file.
    options: Mapping[str, str] = {}
    #: The target ports that are published on the nodes.
    published_ports: tuple[int, ...] = ()

    @property
    def http_endpoint(self) -> str:
        """The URL of its HTTP provider, which may contain a token. Empty if none is visible."""
        return self.options.get("providers.http.endpoint", "")

    @property
    def polls_gateway(self) -> bool:
        """Whether its visible options lead its HTTP provider to Funker's gateway."""
        return names_gateway(re.sub(r"//[^/]*@", "//", self.http_endpoint)) is not None

    @property
    def label_provider(self) -> str:
        """The provider that reads the labels of services, as in `NAME@swarm`."""
        is_swarm_mode = self._is_on("providers.docker.swarmmode")
        return DOCKER_PROVIDER if is_swarm_mode or self.version[:1] == (2,) else SWARM_PROVIDER

    @property
    def entry_point_middlewares(self) -> list[str]:
        """The references to the middlewares that its entry points add to each router."""
        values = (
            value for name, value in self.options.items() if _is_entry_point_middlewares(name)
        )
        return [reference for value in values for reference in split_list(value)]

    @property
    def has_only_labels(self) -> bool:
        """Whether its options show that all of its routes are in labels, or come from Funker."""
        providers = {
            name.split(".")[1] for name in self.options if name.startswith("providers.")
        } - {*_PROVIDER_SETTINGS}
        return self.polls_gateway and providers <= {self.label_provider, "http"}

    @property
    def has_api(self) -> bool:
        """Whether its visible options turn the API on."""
        return self._is_on("api")

    @property
    def has_api_entry_point(self) -> bool:
        """Whether its visible options define the entry point `traefik`, or make it define one."""
        is_implied = any(map(self._is_on, ("api.insecure", "ping", "metrics.prometheus")))
        return is_implied or "entrypoints.traefik.address" in self.options

    @property
    def api_port(self) -> int:
        """The port of the entry point `traefik`."""
        address = self.options.get("entrypoints.traefik.address", "")
        port = address.rpartition(":")[2].partition("/")[0]
        return int(port) if is_port(port) else DEFAULT_API_PORT

    @property
    def has_open_api(self) -> bool:
        """Whether its owner serves the API to anybody who can reach `api_port`."""
        return self._is_on("api.insecure")

    def _is_on(self, option: str) -> bool:
        """Whether a switch is true, or a section is turned on or has an option."""
        if option in self.options:
            return BOOLEANS.get(self.options[option].lower() or "true", False)
        return any(name.startswith(f"{option}.") for name in self.options)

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
        options={} if _has_configuration_file(service) else _flags(service) or _variables(service),
        published_ports=service.published_ports,
    )


def _has_configuration_file(service: ServiceDescription) -> bool:
    """Whether it names or mounts such a file, or has no provider without one."""
    targets = (*(mount.target for mount in service.mounts), *service.files)
    return (
        "configfile" in _flags(service)
        or any(map(_is_configuration_file, targets))
        or not _provider_options(service)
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
