"""Decides how a reverse proxy is connected to the gateway's proxy port, and words that. Pure.

Invariants:

- A Traefik is changed only by adding options, and only if none of them can expose anything.
- No text contains a value of Traefik's HTTP provider, which may have a token.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from funker.adoption.service import ServiceDescription
from funker.adoption.traefik.instances import (
    API_ENTRY_POINT,
    CONFIGURATION_FILES,
    DEFAULT_API_PORT,
    VARIABLE_PREFIX,
    Traefik,
    find_traefiks,
)
from funker.backends.controller_settings import split_names
from funker.backends.errors import MissingResource, NetworkUnusable
from funker.names.lookup import short
from funker.protocol.defaults import PROXY_PORT
from funker.protocol.key_permissions import TRAEFIK
from funker.spec.route import split_list

#: The setting with the Traefik services that need no token.
SETTING = "FUNKER_TRAEFIK"
_GATEWAY = "funker_gateway"
_CONTROLLER_NETWORK = "funker"
#: The address at which proxies reach adopted services. compose.yaml sets the port.
UPSTREAM = f"{_GATEWAY}:{PROXY_PORT}"
#: The URL for Traefik's HTTP provider, without its scheme.
ENDPOINT = f"{UPSTREAM}/traefik"
_API = "api"
_API_ADDRESS = f"entrypoints.{API_ENTRY_POINT}.address"
_names_api = re.compile(r"\b(api|dashboard)@internal\b").search
_is_entry_points_label = re.compile(r"(?i)traefik\.\w+\.routers\..*\.entrypoints(\[\d+])?").match


class TraefikSetup(NamedTuple):
    """What `funker up --traefik` does for one Traefik."""

    traefik: Traefik
    #: The networks that the gateway joins.
    networks: tuple[str, ...]
    #: The arguments, variables or lines of YAML that it lacks.
    lines: tuple[str, ...]
    #: Why only its owner can add them, and what to check first. Empty if Funker can.
    refusal: str

    @property
    def changes_traefik(self) -> bool:
        return bool(self.lines) and not self.refusal

    @property
    def place(self) -> str:
        """Where the lines belong."""
        if not self.traefik.options:
            return f"the configuration file of {self.traefik.name}"
        kind = "environment" if self.traefik.reads_environment else "arguments"
        return f"the {kind} of {self.traefik.name}"

    @property
    def indented_lines(self) -> list[str]:
        return [f"    {line}" for line in self.lines]

    @property
    def avoided_networks(self) -> list[str]:
        """Its networks on which the gateway could reach Docker's socket."""
        return [name for name in self.traefik.networks if name not in self.networks]

    def manual_steps(self) -> list[str]:
        """Return the text for a Traefik that Funker doesn't change."""
        return [
            f"Funker doesn't change {self.traefik.name}, because {self.refusal}.",
            f"Add these lines to {self.place} yourself, unless they are there, and restart it:",
            *self.indented_lines,
        ]


def plan_setup(
    name: str,
    services: Sequence[ServiceDescription],
    proxy_networks: Collection[str] = (),
    read_text: Callable[[str, str], str | None] = lambda _service, _path: None,
) -> TraefikSetup:
    """Plan the setup of the Traefik with this full name, or with this unambiguous short name.

    `proxy_networks` are those that the same command names. `read_text` is
    `ServiceManager.read_text`. Raises `MissingResource` or `NetworkUnusable`.
    """
    traefik = _find(name, services)
    # Its spec shows neither the files in a mounted directory, nor those in its image.
    texts = [read_text(traefik.name, path) for path in CONFIGURATION_FILES]
    if any(texts):
        traefik = traefik._replace(options={})
    elif None not in texts:
        traefik = traefik._replace(configuration_mount="")
    joined = {network for each in services if each.name == _GATEWAY for network in each.networks}
    # Traefik ignores the file if it has a directory.
    paths = (traefik.options.get(f"providers.file.{kind}") for kind in ("directory", "filename"))
    path = next(filter(None, paths), "")
    files = read_text(traefik.name, path) if path else None
    setup = _setup(traefik, services, {*joined, *proxy_networks}, files)
    if setup.networks:
        return setup
    if traefik.networks:
        raise NetworkUnusable(
            f"the gateway could reach Docker's socket on each network of {traefik.name}",
            hint="Move the socket's proxy to a network of its own. To join a network anyway, add "
            f"`--proxy-network {traefik.networks[0]}`.",
        )
    raise NetworkUnusable(
        f"{traefik.name} is on no overlay network",
        hint="Attach it to the overlay network of the services that it routes to.",
    )


def missing_options(traefik: Traefik) -> list[str]:
    """Return the arguments or variables that a Traefik lacks, as they are written.

    A configuration file can't be read, so a Traefik with one gets all lines, as YAML.
    """
    return _missing_lines(traefik, _networks_to_join(traefik, ()))


def is_connected(traefik: Traefik, services: Iterable[ServiceDescription]) -> bool:
    """Whether nothing that is visible keeps a Traefik from getting the gateway's routes."""
    is_named = any(
        traefik.name in split_names(service.environment.get(SETTING, "")) for service in services
    )
    if traefik.may_have_file and is_named:
        return True
    return traefik.polls_gateway and (is_named or traefik.has_token)


def instructions(services: Iterable[ServiceDescription], networks: Collection[str]) -> list[str]:
    """Return the lines that say how to set up the proxies on these networks.

    `services` are searched for Traefik, and may be all services of a swarm.
    """
    services = [*services]
    traefiks = [each for each in find_traefiks(services) if {*each.networks} & {*networks}]
    lines = [] if traefiks else [*_instructions_for_unknown_traefik()]
    for traefik in traefiks:
        if is_connected(traefik, services):
            continue
        # The command itself reads the files.
        setup = _setup(traefik._replace(configuration_mount=""), services, networks, files="")
        lines += [
            "Once for the swarm, connect Traefik to Funker's gateway:",
            f"    funker up --traefik {traefik.name}",
        ]
        if setup.changes_traefik:
            lines += [f"After a confirmation, it adds these lines to {setup.place}:"]
            lines += setup.indented_lines
        elif setup.lines:
            lines += setup.manual_steps()
    return [*lines, f"For other proxies, use the upstream {UPSTREAM}."]


def _instructions_for_unknown_traefik() -> Iterator[str]:
    yield "Once for the swarm, connect Traefik to Funker's gateway, by the name of its service:"
    yield "    funker up --traefik SERVICE"
    yield "A Traefik that isn't a service of the swarm needs a token, and two arguments with it:"
    yield f"    funker keys create traefik --call {TRAEFIK}"
    yield f"    --providers.http.endpoint=http://{ENDPOINT}"
    yield "    --providers.http.headers.Authorization=Bearer TOKEN"


def _find(name: str, services: Sequence[ServiceDescription]) -> Traefik:
    traefiks = {traefik.name: traefik for traefik in find_traefiks(services)}
    named = [service.name for service in services if service.name == name] or [
        service.name for service in services if short(service.name, service.stack) == name
    ]
    matches = [traefiks[full_name] for full_name in named if full_name in traefiks]
    if len(matches) == 1:
        return matches[0]
    if matches:
        problem = f"several stacks have a Traefik named {name}"
    elif named:
        problem = f"neither the image nor the command of {named[0]} is Traefik's"
    else:
        problem = f"there is no service {name}"
    hint = "For a proxy that isn't a Traefik service of this swarm, use `--proxy-network NETWORK`."
    if traefiks:
        hint = f"The swarm's Traefik services are: {', '.join(sorted(traefiks))}."
    raise MissingResource(f"--traefik: {problem}", hint=hint)


def _setup(
    traefik: Traefik,
    services: Sequence[ServiceDescription],
    joined: Collection[str],
    files: str | None,
) -> TraefikSetup:
    """`files` is the text of its file provider's files. None if they can't be read."""
    networks = _networks_to_join(traefik, joined)
    lines = _missing_lines(traefik, networks)
    refusal = next(_refusals(traefik, services, files), "") if lines else ""
    return TraefikSetup(traefik, networks, tuple(lines), refusal)


def _networks_to_join(traefik: Traefik, joined: Collection[str]) -> tuple[str, ...]:
    """Return its networks, with the one that it most likely routes through first.

    The gateway must have no access to Docker, unless the operator has named that network.
    """
    default = traefik.provider_option("network")
    avoided = {*traefik.socket_networks} - {*joined, _CONTROLLER_NETWORK}
    networks = (name for name in traefik.networks if name not in avoided)
    return tuple(sorted(networks, key=lambda name: (name == _CONTROLLER_NETWORK, name != default)))


def _missing_lines(traefik: Traefik, networks: Sequence[str]) -> list[str]:
    # Docker would resolve the plain name on the shared network whose name sorts first.
    host = f"{_GATEWAY}.{networks[0]}" if len(networks) > 1 else _GATEWAY
    endpoint = f"http://{ENDPOINT.replace(_GATEWAY, host)}"
    if not traefik.options:
        return [
            *("providers:", "  http:", f"    endpoint: {endpoint}"),
            "api: {}",
            *("entryPoints:", f"  {API_ENTRY_POINT}:", f'    address: ":{_free_port(traefik)}"'),
        ]
    options = {} if traefik.polls_gateway else {"providers.http.endpoint": endpoint}
    options |= _missing_api_options(traefik)
    if traefik.reads_environment:
        return [
            f"{VARIABLE_PREFIX}{name.upper().replace('.', '_')}={value}"
            for name, value in options.items()
        ]
    return [f"--{name}={value}" for name, value in options.items()]


def _missing_api_options(traefik: Traefik) -> dict[str, str]:
    if traefik.has_api_entry_point and traefik.api_port in traefik.published_ports:
        return {}  # the gateway doesn't use the API on a published port
    options = {} if traefik.has_api else {_API: "true"}
    if not traefik.has_api_entry_point:
        options[_API_ADDRESS] = f":{_free_port(traefik)}"
        if not traefik.entry_point_ports:
            # Traefik has this entry point by default, but only while none is defined.
            options["entrypoints.http.address"] = ":80"
    return options


def _free_port(traefik: Traefik) -> int:
    taken = {*traefik.published_ports, *traefik.entry_point_ports.values()}
    return next(port for port in itertools.count(DEFAULT_API_PORT) if port not in taken)


def _refusals(
    traefik: Traefik, services: Sequence[ServiceDescription], files: str | None
) -> Iterator[str]:
    """Yield the reasons why the missing options could break or expose something."""
    if not traefik.options:
        yield (
            "it seems to have a configuration file. Check that no router leads to api@internal "
            "without a login, and that the port below is free. If it ignores some services, as "
            "with exposedByDefault, append ?label=traefik.enable=true or another label to the URL"
        )
    if traefik.configuration_mount:
        yield (
            f"its directory {traefik.configuration_mount} can't be read from this node. If that "
            "has a traefik.yml or traefik.toml, Traefik reads only this file, so put the same "
            "settings there instead"
        )
    if traefik.http_endpoint and not traefik.polls_gateway:
        yield (
            "it has another HTTP provider, and can have only one. To keep yours, leave the lines "
            "out, and point each service's own labels at the gateway"
        )
    if traefik.other_constraints and not traefik.polls_gateway:
        yield (
            f"the gateway can't apply its constraints {traefik.other_constraints}. To restrict the "
            "routes that it gets to some services, append ?label=KEY=VALUE to the URL"
        )
    port = traefik.api_port
    if port in traefik.published_ports:
        yield f"it publishes {port}, the port of its API"
    for name, other_port in traefik.entry_point_ports.items():
        if other_port == port and name != API_ENTRY_POINT:
            yield f"its entry point {name} has {port}, the port of its API"
    yield from _exposures(traefik, services, files)


def _exposures(
    traefik: Traefik, services: Sequence[ServiceDescription], files: str | None
) -> Iterator[str]:
    """Yield what is off now, and would be served once Traefik has the API and its entry point."""
    missing = _missing_api_options(traefik)
    if _API in missing and _API in traefik.options:
        yield "its options turn the API off. Remove those for the API first"
    for service in services:
        for label, value in service.labels.items():
            if _API in missing and label.lower().startswith("traefik.") and _names_api(value):
                yield (
                    f"the label {label} of {service.name} would then serve Traefik's API. "
                    "Remove that router first, or check that it has a login"
                )
            is_on_entry_point = _is_entry_points_label(label) and (
                API_ENTRY_POINT in split_list(value)
            )
            if _API_ADDRESS in missing and is_on_entry_point:
                yield (
                    f"the label {label} of {service.name} would then take effect. "
                    "Check that router first"
                )
    has_harmless_files = files is not None and not _names_api(files)
    unchecked = [
        name for name in traefik.other_providers if name != "file" or not has_harmless_files
    ]
    if _API in missing and unchecked:
        yield (
            f"a router of its {unchecked[0]} provider could then serve Traefik's API. Check that "
            "none leads to api@internal without a login"
        )
