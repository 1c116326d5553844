"""The instructions for connecting a proxy to the gateway."""

from __future__ import annotations

import pytest

from funker.backends.proxy_setup import ENDPOINT, instructions
from funker.spec.adoption.service import ServiceDescription


def traefik(*arguments, name="traefik", network="proxy", **environment):
    return ServiceDescription(
        name=name, arguments=arguments, environment=environment, networks=(network,)
    )


@pytest.mark.parametrize(
    ("service", "query"),
    [
        (traefik("--providers.swarm"), ""),
        (traefik("--providers.swarm.exposedByDefault=true"), ""),
        (traefik("--providers.swarm.exposedByDefault=false"), "?label=traefik.enable=true"),
        (traefik("--providers.docker.exposedbydefault=false"), "?label=traefik.enable=true"),
        (traefik("--providers.swarm", "--providers.docker.exposedbydefault=false"), ""),
        (traefik(TRAEFIK_PROVIDERS_SWARM_EXPOSEDBYDEFAULT="false"), "?label=traefik.enable=true"),
        (traefik("--providers.swarm.constraints", "Label(`zone`, `a&b`)"), "?label=zone=a%26b"),
        (
            traefik("--providers.swarm.constraints=Label(`a`,`1`) && Label(`b`,`2`)"),
            "?label=a=1&label=b=2",
        ),
        (traefik("--providers.swarm.constraints=Label(`a`,`1`) || Label(`b`,`2`)"), ""),
        (traefik("--providers.swarm.constraints=!Label(`a`,`1`)"), ""),
    ],
)
def test_the_url_selects_the_services_that_traefik_routes_to(service, query):
    lines = instructions([service], ["proxy"])
    assert any(line.endswith(f"=http://{ENDPOINT}{query}") for line in lines)


@pytest.mark.parametrize(
    ("services", "text"),
    [
        ([], "funker keys create traefik --call funker.traefik"),
        ([], "--providers.http.endpoint=http://funker_gateway:8082/traefik\n"),
        ([], "--providers.http.headers.Authorization=Bearer TOKEN"),
        ([], "the upstream funker_gateway:8082"),
        ([traefik("--providers.swarm", name="edge")], "the arguments of edge:"),
        ([traefik("--providers.swarm", network="other")], "the arguments of Traefik:"),
        ([traefik(TRAEFIK_PROVIDERS_SWARM="true")], "TRAEFIK_PROVIDERS_HTTP_ENDPOINT=http://"),
        (
            [ServiceDescription(name="edge", image="traefik:v2.11", networks=("proxy",))],
            f"--providers.http.endpoint=http://traefik:TOKEN@{ENDPOINT}\n",
        ),
        ([traefik("--providers.swarm.constraints=!Label(`a`,`1`)")], "ignores the constraints"),
    ],
)
def test_the_instructions_fit_the_traefik_on_the_network(services, text):
    assert text in "\n".join(instructions(services, ["proxy"]))
