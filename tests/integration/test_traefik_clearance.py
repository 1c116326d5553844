"""Real Traefik reads a service's labels, a file and Funker's document, and Funker reads its API.

A small server plays Docker's API. The tests use the `traefik` on the PATH if there is one, so they
can check other versions.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess

import pytest

from funker.adoption.service import ServiceDescription
from funker.adoption.settings import read_adoptions
from funker.gateway.adopted.directory import Directory, Signer
from funker.gateway.adopted.provider import Selection, document_for
from funker.gateway.adopted.traefik_api import TraefikApi
from funker.protocol.upstreams import CLEARED, DISABLED, OBJECTED, ReportedTraefik, Upstream
from tests.conda_forge import conda_program
from tests.integration.traefik_rig import TRAEFIK, USERS, Server, get, is_listening, version_of
from tests.ports import free_port
from tests.waiting import until

LOOPBACK = "127.0.0.1"
SIGNER = Signer(b"secret")
NETWORK = {"Id": "n", "Name": "proxy", "Scope": "swarm"}
LOGIN = {"basicAuth": {"users": [USERS]}}


BASE_PATH = "/proxy"


class Site:
    """A service with its Traefik. The provider judges the service anew at each poll."""

    def __init__(self, program, directory, file, labels, options):
        self.is_running = True
        self.verdict = ""
        self.problem = ""
        self.app = Server("app")
        self.gateway = Server("gateway")
        self.docker = Server(
            "docker", lambda request: (200, json.dumps(self._docker(request.path)))
        )
        self.port = free_port()
        self.api_port = free_port()
        self.base_path = BASE_PATH if f"--api.basepath={BASE_PATH}" in options else ""
        defaults = {
            "routers.site.rule": "Host(`site.test`)",
            "services.site.loadbalancer.server.port": str(self.app.port),
        }
        self.labels = {f"traefik.http.{name}": text for name, text in (defaults | labels).items()}
        self.provider = Server("provider", lambda _request: (200, self._document()))
        label_provider = "swarm" if version_of(program) >= (3,) else "docker"

        def for_version(text):
            return text.replace("@swarm", f"@{label_provider}")

        (directory / "file.yaml").write_text(for_version(json.dumps({"http": file})))
        polling = (
            "swarm.refreshseconds"
            if label_provider == "swarm"
            else "docker.swarmmoderefreshseconds"
        )
        self.process = subprocess.Popen(
            [
                program,
                "--global.checknewversion=false",
                "--api=true",
                f"--entrypoints.web.address={LOOPBACK}:{self.port}",
                f"--entrypoints.traefik.address={LOOPBACK}:{self.api_port}",
                f"--log.filepath={directory}/traefik.log",
                f"--providers.{label_provider}.endpoint=tcp://{LOOPBACK}:{self.docker.port}",
                f"--providers.{polling}=50ms",
                *["--providers.docker.swarmmode=true"] * (label_provider == "docker"),
                f"--providers.file.filename={directory}/file.yaml",
                f"--providers.http.endpoint={self.provider.url}",
                "--providers.http.pollinterval=50ms",
                "--providers.providersthrottleduration=10ms",
                *map(for_version, options),
            ],
            cwd=directory,
            env={},  # Traefik 3 prefers DOCKER_HOST to its own option
        )

    def close(self):
        self.process.kill()
        self.process.wait()
        for server in (self.app, self.gateway, self.docker, self.provider):
            server.stop()

    def get(self, path="/"):
        return get(self.port, "site", path)

    def _docker(self, path):
        attachment = {"Network": {"ID": "n"}, "Addresses": [f"{LOOPBACK}/8"]}
        task = {"ID": "t", "Status": {"State": "running"}, "NetworksAttachments": [attachment]}
        spec = {"Name": "site", "Labels": self.labels, "EndpointSpec": {"Mode": "vip"}}
        endpoint = {"VirtualIPs": [{"NetworkID": "n", "Addr": "127.0.0.2/8"}]}
        return {
            "version": {"ApiVersion": "1.45"},
            "networks": [NETWORK],
            "services": [{"ID": "s", "Spec": spec, "Endpoint": endpoint}],
            "tasks": [task] if self.is_running else [],
        }.get(path.partition("?")[0].rpartition("/")[2], {})

    def _document(self):
        labels = self.labels | {"funker.enable": "true"}
        service = ServiceDescription(name="site", labels=labels, networks=("proxy",))
        web = read_adoptions([service], {"proxy"})["site"].web
        original = json.loads(json.dumps(web.original._asdict()))
        upstream = Upstream(
            web.port, ["127.0.0.0/8"], routes=web.routes, original=original, verdict=self.verdict
        )
        traefik = ReportedTraefik(
            addresses=[LOOPBACK], api_port=self.api_port, api_base_path=self.base_path
        )
        config = asyncio.run(TraefikApi(SIGNER).read(LOOPBACK, traefik, max_age_s=0))
        selection = Selection(LOOPBACK, f"{LOOPBACK}:{self.gateway.port}", ())
        directory = Directory({"site": upstream}, SIGNER, [traefik])
        document = document_for(selection, directory, SIGNER, config)
        if not (verdict := document.verdicts["site"]).delay_s:
            self.verdict = verdict.kind
        elif "has disabled" in verdict.problem:
            self.verdict = verdict.kind
            self.problem = verdict.problem
        return document.body.decode()


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return conda_program("traefik", TRAEFIK, tmp_path_factory.mktemp("traefik"))


@pytest.fixture
def start(program, tmp_path):
    with contextlib.ExitStack() as sites:

        def start(file, labels=(), options=()):
            file = file | {"middlewares": {"login": LOGIN, **file.get("middlewares", {})}}
            site = Site(program, tmp_path, file, dict(labels), options)
            sites.enter_context(contextlib.closing(site))
            until(lambda: is_listening(site.port) and site.verdict, "a verdict", within=30)
            return site

        yield start


def admin(**options):
    rule = "Host(`site.test`) && PathPrefix(`/admin`)"
    router = {"rule": rule, "middlewares": ["login"], "service": "site@swarm"}
    return {"routers": {"admin": router | options}}


def test_a_service_on_which_nothing_depends_keeps_its_routes_without_a_task(start):
    site = start({}, {"routers.site.middlewares": "login@file"})
    until(lambda: site.gateway.requests or site.gateway.health_checks, "the copy")
    site.is_running = False
    host = {"Host": SIGNER.api_host(LOOPBACK)}
    until(lambda: '"site@' not in get(site.api_port, "", "/api/rawdata", host).body, "the sleep")
    assert (site.verdict, site.get().status) == (CLEARED, 401)


def test_the_api_answers_only_the_gateway_s_own_requests(start):
    site = start({})
    host = {"Host": SIGNER.api_host(LOOPBACK)}
    assert get(site.api_port, "", "/api/rawdata", host).status == 200
    assert get(site.api_port, "", "/api/http/routers", host).status == 404
    assert get(site.api_port, "other", "/api/rawdata").status == 404
    assert get(site.port, "", "/api/rawdata", host).status == 404


def test_the_api_is_read_under_its_base_path(program, start):
    if version_of(program) < (3, 3):
        pytest.skip("this Traefik has no `api.basePath`")
    assert start({}, options=[f"--api.basepath={BASE_PATH}"]).verdict == CLEARED


def test_an_entry_point_on_a_later_page_of_the_api_counts(start):
    first_page = [f"--entrypoints.a{number}.address={LOOPBACK}:0" for number in range(100)]
    last = "--entrypoints.web.http.middlewares=own@swarm"
    assert start({}, OWN_LOGIN, [*first_page, last]).verdict == OBJECTED


OWN_LOGIN = {"middlewares.own.basicauth.users": USERS}


@pytest.mark.parametrize(
    ("file", "labels"),
    [
        (admin(), {}),
        (
            admin(service="all")
            | {"services": {"all": {"weighted": {"services": [{"name": "site@swarm"}]}}}},
            {},
        ),
        (
            admin(service="noop@internal", middlewares=["staff"])
            | {"middlewares": {"staff": {"chain": {"middlewares": ["own@swarm"]}}}},
            OWN_LOGIN,
        ),
        (
            admin(service="noop@internal", middlewares=["own@swarm"]),
            OWN_LOGIN
            | {
                "routers.other.rule": "Host(`site.test`) && PathPrefix(`/a`)",
                "routers.other.service": "noop@internal",
            },
        ),
    ],
    ids=["a router", "a weighted service", "a chain", "a router that leads elsewhere"],
)
def test_a_copy_goes_and_returns_with_a_login_from_a_file(start, file, labels):
    site = start(file, labels)
    statuses = set()

    def has_page(expected):
        statuses.add(site.get("/admin").status)
        return (site.get().body == "gateway") == expected

    until(lambda: site.get().body == "gateway", "the copy")
    for is_running in (False, True) * 3:
        site.is_running = is_running
        until(lambda is_running=is_running: has_page(is_running), "the change")
        has_page(is_running)
    assert (site.verdict, statuses) == (OBJECTED, {401, 404})
    site.gateway.stop()
    until(lambda: site.get().body == "app", "the failover to the original", within=15)
    site.gateway.start()


def test_an_entry_point_s_middleware_in_labels_is_an_objection(start):
    site = start({}, OWN_LOGIN, ["--entrypoints.web.http.middlewares=own@swarm"])
    assert site.verdict == OBJECTED


def test_a_copy_that_would_tie_with_a_router_in_a_file_never_exists(start):
    site = start(admin(priority=2, service="noop@internal"), {"routers.site.priority": "1"})
    until(lambda: site.get().body == "app", "the original")
    assert (site.verdict, site.gateway.requests) == (OBJECTED, [])


SECOND_ENTRY_POINT = f"--entrypoints.lan.address={LOOPBACK}:0"


@pytest.mark.parametrize(
    ("labels", "options", "problem"),
    [
        (
            {"middlewares.gzip.compress": "true"},
            [SECOND_ENTRY_POINT, "--entrypoints.lan.http.middlewares=gzip"],
            'middleware "gzip@http" does not exist. Write gzip@',
        ),
        ({"routers.site.middlewares": "gone@file"}, [], '"gone@file" does not exist'),
        ({"routers.site.entrypoints": "gone"}, [], "no valid entryPoint"),
        ({"routers.site.tls.options": "gone@file"}, [], "unknown TLS options"),
        (
            {"routers.site.middlewares": "own", "middlewares.own.basicauth.users": "a:b:secret"},
            [],
            "error parsing BasicUser. ",
        ),
    ],
)
def test_a_disabled_copy_is_reported_with_traefik_s_error(start, labels, options, problem):
    site = start({}, labels, options)
    until(lambda: problem in site.problem, problem, within=10)
    assert site.verdict == DISABLED


def test_a_copy_that_traefik_splits_by_entry_point_is_cleared(start):
    options = [f"--entrypoints.{name}.http.middlewares=login@file" for name in ("web", "lan")]
    assert start({}, options=[SECOND_ENTRY_POINT, *options]).verdict == CLEARED
