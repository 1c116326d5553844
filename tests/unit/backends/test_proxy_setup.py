"""What a Traefik lacks, whether Funker may add it, and the instructions for proxies."""

from __future__ import annotations

from dataclasses import replace

import pytest
from ruamel.yaml import YAML

from funker.adoption.service import DataMount, ServiceDescription
from funker.adoption.traefik.instances import find_traefiks
from funker.backends.errors import MissingResource, NetworkUnusable
from funker.backends.proxy_setup import instructions, missing_options, plan_setup

POLLS = "--providers.http.endpoint=http://funker_gateway:8082/traefik"
API = "--api=true"
ENTRY_POINT = "--entrypoints.traefik.address=:8080"
FILES = "--providers.file.directory=/dynamic"
SOCKET = (DataMount("/var/run/docker.sock", "/var/run/docker.sock", is_bind=True),)
ROUTER = {"traefik.http.routers.wiki.rule": "Host(`wiki`)"}


def traefik(*arguments, **fields):
    basics = ("--providers.swarm", "--entrypoints.web.address=:80")
    service = ServiceDescription(
        name="edge_traefik",
        stack="edge",
        image="traefik:v3.7",
        arguments=(*basics, *arguments),
        networks=("proxy",),
    )
    return replace(service, **fields)


def without_arguments(**fields):
    return replace(traefik(**fields), arguments=())


def peer(network, name="peer", **fields):
    return ServiceDescription(name=name, networks=(network,), **fields)


@pytest.mark.parametrize(
    ("service", "lines"),
    [
        (traefik(), [POLLS, API, ENTRY_POINT]),
        (traefik(POLLS), [API, ENTRY_POINT]),
        (traefik(POLLS, API, ENTRY_POINT), []),
        (traefik(POLLS.replace("//", "//traefik:token@"), "--api.insecure"), []),
        (traefik("--api.dashboard=true"), [POLLS, ENTRY_POINT]),
        (traefik("--ping"), [POLLS, API]),
        (traefik("--ping.entryPoint=web"), [POLLS, API, ENTRY_POINT]),
        (traefik("--metrics.prometheus.manualRouting=true"), [POLLS, API, ENTRY_POINT]),
        (traefik("--entryPoints.traefik.address", ":9000"), [POLLS, API]),
        (traefik("--ping", published_ports=(8080,)), [POLLS]),
        (
            traefik("--entrypoints.alt.address=:8080/tcp", published_ports=(8081,)),
            [POLLS, API, "--entrypoints.traefik.address=:8082"],
        ),
        pytest.param(
            replace(traefik(), arguments=("--providers.swarm",)),
            [POLLS, API, ENTRY_POINT, "--entrypoints.http.address=:80"],
            id="the default entry point stays",
        ),
        (
            without_arguments(
                environment={
                    "TRAEFIK_PROVIDERS_SWARM": "true",
                    "TRAEFIK_ENTRYPOINTS_WEB_ADDRESS": ":80",
                }
            ),
            [
                "TRAEFIK_PROVIDERS_HTTP_ENDPOINT=http://funker_gateway:8082/traefik",
                "TRAEFIK_API=true",
                "TRAEFIK_ENTRYPOINTS_TRAEFIK_ADDRESS=:8080",
            ],
        ),
    ],
)
def test_only_the_missing_options_are_listed(service, lines):
    (found,) = find_traefiks([service])
    assert missing_options(found) == lines


def test_a_configuration_file_gets_yaml():
    (found,) = find_traefiks([without_arguments(published_ports=(8080,))])
    assert YAML(typ="safe").load("\n".join(missing_options(found))) == {
        "providers": {"http": {"endpoint": "http://funker_gateway:8082/traefik"}},
        "api": {},
        "entryPoints": {"traefik": {"address": ":8081"}},
    }


@pytest.mark.parametrize(
    ("service", "host"),
    [
        (traefik(), "funker_gateway"),
        (traefik(networks=("funker",)), "funker_gateway"),
        (traefik(networks=("funker", "proxy")), "funker_gateway.proxy"),
        (traefik("--providers.swarm.network=b", networks=("a", "b")), "funker_gateway.b"),
        (traefik(networks=("docker-socket", "proxy")), "funker_gateway"),
    ],
)
def test_the_url_names_a_network_if_the_gateway_shares_several(service, host):
    url = plan_setup("traefik", [service]).lines[0].partition("=")[2]
    assert url == f"http://{host}:8082/traefik"


DASHBOARD = {"traefik.http.routers.dashboard.service": "api@internal"}
ON_ENTRY_POINT = {"traefik.http.routers.admin.entryPoints": "web, traefik"}


@pytest.mark.parametrize(
    ("service", "labels", "refusal"),
    [
        (traefik(), ROUTER, ""),
        (traefik("--providers.swarm.exposedByDefault=false"), {}, ""),
        (traefik("--providers.swarm.constraints=Label(`a`,`1`)"), {}, ""),
        (traefik("--providers.swarm.constraints=!Label(`a`,`1`)"), {}, "its constraints"),
        (without_arguments(), {}, "a configuration file"),
        (traefik(files=("/etc/traefik/traefik.yml",)), {}, "a configuration file"),
        (traefik("--configFile=/traefik.conf"), {}, "a configuration file"),
        (traefik("--providers.http.endpoint=http://ada:s3cret@own"), {}, "another HTTP provider"),
        (traefik("--entrypoints.alt.address=:8080"), {}, "entry point alt has 8080"),
        (traefik(published_ports=(80, 8080)), {}, "publishes 8080"),
        (traefik("--api.insecure", published_ports=(8080,)), {}, "publishes 8080"),
        (traefik("--entrypoints.traefik.address=:9000", published_ports=(8080,)), {}, ""),
        (traefik("--entrypoints.traefik.address=:90", published_ports=(90,)), {}, "publishes 90"),
        (traefik("--api=false", "--api.insecure"), {}, "turn the API off"),
        (traefik(), DASHBOARD, "of peer would then serve Traefik's API"),
        (traefik(labels=DASHBOARD), {}, "of edge_traefik would then serve Traefik's API"),
        (traefik(API), DASHBOARD, ""),
        (traefik(), ON_ENTRY_POINT, "would then take effect"),
        (traefik("--ping"), ON_ENTRY_POINT, ""),
        (traefik(FILES), {}, "a router of its file provider"),
        (traefik("--providers.docker"), {}, "a router of its docker provider"),
        (traefik(FILES, API), {}, ""),
    ],
)
def test_funker_changes_a_traefik_only_if_that_exposes_nothing(service, labels, refusal):
    setup = plan_setup("edge_traefik", [service, peer("proxy", labels=labels)])
    assert setup.changes_traefik == (not refusal)
    assert refusal in setup.refusal
    assert "s3cret" not in "\n".join(setup.manual_steps())


@pytest.mark.parametrize(
    ("text", "is_changed"),
    [("service: wiki@swarm", True), ("service: api@internal", False), (None, False)],
)
def test_a_traefik_with_routes_in_files_is_changed_only_if_they_were_read(text, is_changed):
    files = {("edge_traefik", "/dynamic"): text}
    setup = plan_setup("edge_traefik", [traefik(FILES)], read_text=lambda *key: files.get(key))
    assert setup.changes_traefik == is_changed


@pytest.mark.parametrize(
    ("arguments", "other", "is_joined"),
    [
        ([], peer("second"), True),
        ([], peer("second", image="tecnativa/docker-socket-proxy:0.3"), False),
        ([], peer("second", image="wollomatic/socket-proxy", labels=ROUTER), False),
        ([], peer("second", image="own/websocket-proxy"), True),
        (["--providers.swarm.endpoint=tcp://api:2375"], peer("second", aliases=("api",)), False),
        (["--providers.swarm.endpoint=tcp://tasks.peer:2375"], peer("second"), False),
        ([], peer("second", mounts=SOCKET), False),
        ([], peer("second", mounts=SOCKET, labels=ROUTER), True),
        (["--providers.swarm.network=second"], peer("second", mounts=SOCKET), True),
    ],
)
def test_the_gateway_avoids_a_network_with_access_to_docker(arguments, other, is_joined):
    services = [traefik(*arguments, networks=("proxy", "second"), mounts=SOCKET), other]
    setup = plan_setup("traefik", services)
    assert setup.avoided_networks == ([] if is_joined else ["second"])
    assert plan_setup("traefik", services, ["second"]).avoided_networks == []


@pytest.mark.parametrize(
    ("name", "services", "error", "message"),
    [
        ("nothing", [traefik()], MissingResource, "there is no service nothing"),
        ("peer", [traefik(), peer("proxy")], MissingResource, "command of peer is Traefik's"),
        ("traefik", [traefik(), traefik(name="b_traefik", stack="b")], MissingResource, "several"),
        ("traefik", [traefik(networks=())], NetworkUnusable, "on no overlay network"),
        ("traefik", [traefik(), peer("proxy", image="socket-proxy")], NetworkUnusable, "socket"),
    ],
)
def test_an_unsuitable_service_is_refused(name, services, error, message):
    with pytest.raises(error, match=message):
        plan_setup(name, services)


@pytest.mark.parametrize(
    ("services", "command", "text"),
    [
        ([], "SERVICE", "funker keys create traefik --call funker.traefik"),
        ([], "SERVICE", "--providers.http.headers.Authorization=Bearer TOKEN"),
        ([traefik(networks=("other",))], "SERVICE", f"{POLLS}\n"),
        ([traefik()], "edge_traefik", f"the arguments of edge_traefik:\n    {POLLS}\n"),
        ([without_arguments()], "edge_traefik", "the configuration file of edge_traefik yourself"),
        ([traefik()], "edge_traefik", "the upstream funker_gateway:8082"),
    ],
)
def test_the_instructions_lead_with_one_command(services, command, text):
    lines = instructions(services, ["proxy"])
    assert lines[1] == f"    funker up --traefik {command}"
    assert text in "\n".join(lines)


@pytest.mark.parametrize(
    ("mount", "path", "others", "refusal"),
    [
        ("/etc/traefik", "/etc/traefik/traefik.yml", "", "a configuration file"),
        ("/root", "/root/.config/traefik.toml", "", "a configuration file"),
        ("/certificates", "/traefik.yaml", "", "a configuration file"),
        ("/etc/traefik/", "", None, "can't be read from this node"),
        ("/etc/traefik", "", "", ""),
        ("/etc/traefik/dynamic", "", None, ""),
    ],
)
def test_a_configuration_file_is_sought_in_the_container(mount, path, others, refusal):
    service = traefik(mounts=(DataMount(mount, "/srv", is_bind=True),))
    setup = plan_setup("traefik", [service], (), lambda _, at: "api: {}" if at == path else others)
    assert refusal in setup.refusal
    assert setup.changes_traefik == (not refusal)
