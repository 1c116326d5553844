"""Finds Traefik among the services, and reads its static configuration. Pure.

Only its arguments and environment are visible. Traefik ignores both if it finds a configuration
file, and its environment if it has arguments.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from pathlib import PurePosixPath
from typing import NamedTuple

from funker.adoption.images import image_name, image_version
from funker.adoption.service import ServiceDescription
from funker.adoption.traefik.label_tree import BOOLEANS
from funker.adoption.traefik.schema import Version
from funker.adoption.traefik.service_labels import (
    names_gateway,
)
from funker.protocol.upstreams import DOCKER_PROVIDER, SWARM_PROVIDER
from funker.spec.parse.values import is_port
from funker.spec.route import split_list

VARIABLE_PREFIX = "TRAEFIK_"
_ENABLE = "traefik.enable"
#: Traefik's providers that read service labels. Traefik 2 uses `docker` for swarms, too.
_PROVIDERS = ("providers.swarm", "providers.docker")
#: The options below `providers` that aren't a provider.
_PROVIDER_SETTINGS = ("providersthrottleduration", "precedence")
#: Traefik's internal entry point, which routers use only if they name it.
API_ENTRY_POINT = "traefik"
#: The port of the entry point `traefik`, unless that has an address.
DEFAULT_API_PORT = 8080
#: Where Traefik looks for its configuration file, with the user and directory of its own image.
CONFIGURATION_FILES = tuple(
    f"{directory}/traefik.{extension}"
    for directory in ("/etc/traefik", "/root/.config", "")
    for extension in ("toml", "yaml", "yml")
)
_is_entry_point_address = re.compile(r"entrypoints\.([^.]+)\.address").fullmatch
_is_entry_point_middlewares = re.compile(
    r"entrypoints\.[^.]+\.http\.middlewares(\[\d+])?"
).fullmatch
_tcp_host = re.compile(r"(?:tcp|https?)://(?:tasks\.)?([\w-]+)").match
_names_socket_proxy = re.compile(r"(?<!web)(socket|^docker)[-_]?proxy|docker[-_]?sock").search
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
    #: Those of its networks on which a proxy of Docker's socket seems to listen.
    socket_networks: tuple[str, ...] = ()
    #: A mounted directory in which it looks for a configuration file. Empty if there is none.
    configuration_mount: str = ""

    @property
    def may_have_file(self) -> bool:
        """Whether a configuration file may apply instead of `options`."""
        return not self.options or bool(self.configuration_mount)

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
    def unqualified_middlewares(self) -> dict[str, str]:
        """By entry point, a middleware that Traefik seeks in the provider of each router."""
        return {
            name.split(".")[1]: reference
            for name, value in self.options.items()
            if _is_entry_point_middlewares(name)
            for reference in split_list(value)
            if "@" not in reference
        }

    @property
    def has_token(self) -> bool:
        """Whether its HTTP provider sends credentials."""
        return "@" in self.http_endpoint or "providers.http.headers.authorization" in self.options

    @property
    def other_providers(self) -> list[str]:
        """Its visible providers, without the HTTP provider and the one for labels of services."""
        providers = {name.split(".")[1] for name in self.options if name.startswith("providers.")}
        return sorted(providers - {*_PROVIDER_SETTINGS, self.label_provider, "http"})

    @property
    def has_only_labels(self) -> bool:
        """Whether its options show that all of its routes are in labels, or come from Funker."""
        return self.polls_gateway and not self.other_providers

    @property
    def has_api(self) -> bool:
        """Whether its visible options turn the API on."""
        return self._is_on("api")

    @property
    def has_api_entry_point(self) -> bool:
        """Whether its visible options define the entry point `traefik`, or make it define one."""
        is_implied = any(
            self._is_on(feature)
            and self.options.get(f"{feature}.entrypoint", API_ENTRY_POINT) == API_ENTRY_POINT
            and not self._is_on(f"{feature}.manualrouting")
            for feature in ("ping", "metrics.prometheus")
        )
        return is_implied or self.has_open_api or API_ENTRY_POINT in self.entry_point_ports

    @property
    def entry_point_ports(self) -> dict[str, int]:
        """The ports of the entry points in its visible options, by name. 0 if one is unreadable."""
        ports = {}
        for name, address in self.options.items():
            if match := _is_entry_point_address(name):
                port = address.rpartition(":")[2].partition("/")[0]
                ports[match[1]] = int(port) if is_port(port) else 0
        return ports

    @property
    def api_port(self) -> int:
        """The port of the entry point `traefik`."""
        return self.entry_point_ports.get(API_ENTRY_POINT) or DEFAULT_API_PORT

    @property
    def has_open_api(self) -> bool:
        """Whether its owner serves the API to anybody who can reach `api_port`."""
        return self.has_api and self._is_on("api.insecure")

    @property
    def has_readable_api(self) -> bool:
        """Whether its visible options let the gateway read the API."""
        is_private = self.has_api_entry_point and self.api_port not in self.published_ports
        return self.has_open_api or (self.has_api and is_private)

    def provider_option(self, name: str) -> str:
        """Return a visible option of the provider that reads the labels of services, or ""."""
        return self.options.get(f"providers.{self.label_provider}.{name}", "")

    def _is_on(self, option: str) -> bool:
        """Whether a switch is true, or a section is turned on or has an option."""
        if option in self.options:
            return BOOLEANS.get(self.options[option].lower() or "true", False)
        return any(name.startswith(f"{option}.") for name in self.options)

    def may_select(self, labels: Mapping[str, str]) -> bool:
        """Whether nothing that is visible makes it ignore a service with these labels."""
        if self.may_have_file:
            return True
        reads_services = self._is_on("providers.swarm") or self._is_on("providers.docker.swarmmode")
        is_excluded = self.missing_label(labels) or _excludes(self.other_constraints, labels)
        return reads_services and not is_excluded

    def missing_label(self, labels: Mapping[str, str]) -> str:
        """Return a label without which it ignores a service, or ""."""
        return next((each for each in self.required_labels if not has_label(labels, each)), "")


def find_traefiks(services: Iterable[ServiceDescription]) -> list[Traefik]:
    services = [*services]
    traefiks = (_read_traefik(service) for service in services if is_traefik(service))
    return [
        traefik._replace(socket_networks=tuple(_socket_networks(traefik, services)))
        for traefik in traefiks
    ]


def is_traefik(service: ServiceDescription) -> bool:
    program = service.arguments[0].rpartition("/")[2] if service.arguments else ""
    return "traefik" in (image_name(service.image), program) or bool(_provider_options(service))


def has_routers(labels: Mapping[str, str]) -> bool:
    return any(name.lower().startswith("traefik.http.routers.") for name in labels)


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
        configuration_mount=next(_configuration_mounts(service), ""),
    )


def _configuration_mounts(service: ServiceDescription) -> Iterator[str]:
    for mount in service.mounts:
        if any(PurePosixPath(path).is_relative_to(mount.target) for path in CONFIGURATION_FILES):
            yield mount.target


def _socket_networks(traefik: Traefik, services: Sequence[ServiceDescription]) -> Iterator[str]:
    endpoint = _tcp_host(traefik.provider_option("endpoint"))
    for network in traefik.networks:
        peers = [
            service
            for service in services
            if network in service.networks and not is_traefik(service)
        ]
        has_socket_proxy = any(
            _names_socket_proxy(image_name(peer.image))
            or (endpoint and endpoint[1] in (peer.name, *peer.aliases))
            for peer in peers
        )
        # A configuration file hides the endpoint, and a proxy may be a container and no service.
        is_for_socket = "socket" in network or any(map(_mounts_docker_socket, peers))
        has_routes = any(has_routers(peer.labels) for peer in peers)
        is_default = network == traefik.provider_option("network") or len(traefik.networks) == 1
        if has_socket_proxy or (is_for_socket and not (has_routes or is_default)):
            yield network


def _mounts_docker_socket(service: ServiceDescription) -> bool:
    return any(mount.source.endswith("docker.sock") for mount in service.mounts)


def _has_configuration_file(service: ServiceDescription) -> bool:
    """Whether it names or mounts such a file, or has no provider without one."""
    targets = (*(mount.target for mount in service.mounts), *service.files)
    return (
        "configfile" in _flags(service)
        or any(str(PurePosixPath("/", target)) in CONFIGURATION_FILES for target in targets)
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


def _excludes(constraints: str, labels: Mapping[str, str]) -> bool:
    """Whether the constraints are known to be false. Groups and regular expressions are unknown."""
    for alternative in constraints.split("||"):
        holds = True
        for term in map(str.strip, alternative.split("&&")):
            if (match := _LABEL_CONSTRAINT.fullmatch(term.removeprefix("!"))) is None:
                return False
            holds &= (labels.get(match[1], "") == match[2]) != term.startswith("!")
        if holds:
            return False
    return True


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
