"""Instructions for connecting a reverse proxy to the gateway's proxy port. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from urllib.parse import urlencode

from funker.protocol.defaults import PROXY_PORT
from funker.protocol.key_permissions import TRAEFIK
from funker.spec.adoption.service import ServiceDescription
from funker.spec.adoption.traefik.instances import VARIABLE_PREFIX, Traefik, find_traefiks

#: The address at which proxies reach adopted services. compose.yaml sets the port.
UPSTREAM = f"funker_gateway:{PROXY_PORT}"
#: The URL for Traefik's HTTP provider, without its scheme.
ENDPOINT = f"{UPSTREAM}/traefik"


def instructions(services: Iterable[ServiceDescription], networks: Collection[str]) -> list[str]:
    """Return the lines that say how to set up the proxies on these networks.

    `services` are searched for Traefik, and may be all services of a swarm.
    """
    traefiks = [each for each in find_traefiks(services) if {*each.networks} & {*networks}]
    lines = [
        "For Traefik, create a key, which prints a token:",
        f"    funker keys create traefik --call {TRAEFIK}",
    ]
    for traefik in traefiks or [Traefik()]:
        lines += _traefik_instructions(traefik)
    return [*lines, f"For other proxies, use the upstream {UPSTREAM}."]


def _traefik_instructions(traefik: Traefik) -> list[str]:
    query = urlencode([("label", label) for label in traefik.required_labels], safe="=")
    address = f"{ENDPOINT}?{query}".removesuffix("?")
    if traefik.version[:1] == (2,):  # it has no option for headers
        settings = {"providers.http.endpoint": f"http://traefik:TOKEN@{address}"}
    else:
        settings = {
            "providers.http.endpoint": f"http://{address}",
            "providers.http.headers.Authorization": "Bearer TOKEN",
        }
    if traefik.reads_environment:
        lines = [f"Then add to the environment of {traefik.name}:"]
        for name, value in settings.items():
            lines.append(f"    {VARIABLE_PREFIX}{name.upper().replace('.', '_')}={value}")
    else:
        lines = [f"Then add to the arguments of {traefik.name}:"]
        lines += [f"    --{name}={value}" for name, value in settings.items()]
    if traefik.other_constraints:
        lines.append(
            f"That URL ignores the constraints {traefik.other_constraints}. To restrict it to some "
            "services, add the query parameter label=KEY=VALUE."
        )
    return lines
