"""Real Traefik polls the provider's document, and routes to small servers on loopback.

The tests use the `traefik` on the PATH if there is one, so they can check other versions.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.adoption.traefik import schema
from funker.adoption.traefik.provider import SERVICE_HEADER, ProvidedService, build_document
from funker.adoption.traefik.routing import TraefikLabels
from tests.conda_forge import conda_program
from tests.integration.traefik_rig import (
    HEALTH_PATH,
    LOGIN,
    TRAEFIK,
    USERS,
    Server,
    get,
    is_listening,
    version_of,
)
from tests.ports import free_port
from tests.waiting import until


class Traefik:
    """A Traefik process, with the servers behind it."""

    def __init__(self, program, directory):
        self.document = {}
        self.provider = Server("provider", lambda _request: (200, json.dumps(self.document)))
        self.gateway = Server("gateway")
        self.app = Server("app")
        self.pages = Server("pages")
        self.auth = Server("auth", lambda request: (200 if request.headers["Ticket"] else 403, ""))
        self.port, self.api_port = free_port(), free_port()
        self._revisions = itertools.count()
        self.version = version_of(program)
        shared = directory / "shared.yaml"
        login = {"basicAuth": {"users": [USERS]}}
        shared.write_text(json.dumps({"http": {"middlewares": {"login": login}}}))
        self.log = directory / "traefik.log"
        self.process = subprocess.Popen(
            [
                program,
                "--global.checknewversion=false",
                "--global.sendanonymoususage=false",
                f"--entrypoints.web.address=127.0.0.1:{self.port}",
                f"--entrypoints.traefik.address=127.0.0.1:{self.api_port}",
                "--api.insecure=true",
                f"--log.filepath={self.log}",
                f"--providers.file.filename={shared}",
                f"--providers.http.endpoint={self.provider.url}",
                "--providers.http.pollinterval=50ms",
                "--providers.providersthrottleduration=10ms",
            ],
            cwd=directory,
        )

    def close(self):
        self.process.kill()
        self.process.wait()
        for server in (self.provider, self.gateway, self.app, self.pages, self.auth):
            server.stop()

    def service(self, name, *lines):
        """Return an adopted service at `name.test`. The lines are labels below `traefik.http`."""
        defaults = (
            f"routers.{name}.rule=Host(`{name}.test`)",
            f"services.{name}.loadbalancer.server.port={self.app.port}",
        )
        labels = dict(f"traefik.http.{line}".split("=", 1) for line in (*defaults, *lines))
        return {name: labels | {"funker.enable": "true"}}

    def provide(self, services):
        """Serve the services' document until Traefik has applied it. Return the copied ones."""
        marker = f"revision{next(self._revisions)}"
        services = services | self.service(marker, f"routers.{marker}.priority=1")
        labels = TraefikLabels(services, traefik_version=self.version)
        provided = [
            ProvidedService(name, routing.port, routing.routes, f"{name}:signature")
            for name in services
            if "funker.enable" in services[name] and (routing := labels.routing(name)).routes
        ]
        self.document = build_document(
            provided, gateway_url=self.gateway.url, check_path=HEALTH_PATH, tasks_host="127.0.0.1"
        )
        until(lambda: self.get(marker).status != 404, f"the document; see {self.log}", within=30)
        self.gateway.requests.clear()
        self.app.requests.clear()
        return {service.name for service in provided} - {marker}

    def get(self, name, path="/", headers=None, *, port=None):
        return get(port or self.port, name, path, headers)

    def api(self, path):
        return json.loads(self.get("api", f"/api/{path}", port=self.api_port).body)

    @contextlib.contextmanager
    def gateway_down(self):
        self.gateway.stop()
        try:
            yield
        finally:
            self.gateway.start()


@pytest.fixture(scope="module")
def traefik(tmp_path_factory):
    directory = tmp_path_factory.mktemp("traefik")
    program = conda_program("traefik", TRAEFIK, directory)
    with contextlib.closing(Traefik(program, directory)) as running:
        until(lambda: is_listening(running.api_port))
        yield running


@pytest.mark.parametrize(
    "headers",
    [{}, {SERVICE_HEADER: "other"}, {SERVICE_HEADER.lower(): ""}, {"Connection": SERVICE_HEADER}],
)
def test_the_gateway_gets_the_signed_header_whatever_the_client_sends(traefik, headers):
    traefik.provide(traefik.service("wiki"))
    assert traefik.get("wiki", headers=headers).body == "gateway"
    [request] = traefik.gateway.requests
    assert request.headers.get_all(SERVICE_HEADER) == ["wiki:signature"]
    assert request.headers["Host"] == "wiki.test"


def test_middlewares_guard_a_service_with_and_without_the_gateway(traefik):
    services = (
        traefik.service(
            "basic", "routers.basic.middlewares=auth", f"middlewares.auth.basicauth.users={USERS}"
        )
        | traefik.service(
            "forward",
            "routers.forward.middlewares=sso",
            f"middlewares.sso.forwardauth.address={traefik.auth.url}",
        )
        | traefik.service(
            "chained",
            "routers.chained.middlewares=both@swarm",
            "middlewares.both.chain.middlewares=auth@docker, sso",
        )
        | traefik.service("file", "routers.file.middlewares=login@file")
        | traefik.service(
            "office",
            "routers.office.middlewares=office",
            "middlewares.office.ipallowlist.sourcerange=192.0.2.0/24, 198.51.100.7",
        )
    )
    ticket = {"Ticket": "1"}
    refused = [
        ("basic", {}, 401),
        ("forward", {}, 403),
        ("chained", ticket, 401),
        ("chained", LOGIN, 403),
        ("file", {}, 401),
        ("office", LOGIN | ticket, 403),
    ]

    def check(server):
        until(lambda: traefik.get("basic", headers=LOGIN).body == server)
        for name in ("forward", "chained", "file"):
            assert traefik.get(name, headers=LOGIN | ticket).body == server
        forwarded = len(traefik.gateway.requests + traefik.app.requests)
        for name, headers, status in refused:
            assert traefik.get(name, headers=headers).status == status, name
        assert len(traefik.gateway.requests + traefik.app.requests) == forwarded

    assert traefik.provide(services) == set(services)
    check("gateway")
    with traefik.gateway_down():
        check("app")


def test_middlewares_change_requests_and_responses(traefik):
    traefik.provide(
        traefik.service(
            "wiki",
            "routers.wiki.middlewares=strip,extra,zip,limit",
            "middlewares.strip.stripprefix.prefixes=/v1,/v2",
            "middlewares.extra.headers.customrequestheaders.X-Team=docs, {{ .Name }}",
            f"middlewares.extra.headers.customrequestheaders.{SERVICE_HEADER}=other",
            "middlewares.extra.headers.framedeny=true",
            "middlewares.zip.compress=true",
            "middlewares.limit.ratelimit.average=1",
            "middlewares.limit.ratelimit.period=1h",
        )
    )
    assert traefik.get("wiki", "/v2/page").headers["X-Frame-Options"] == "DENY"
    assert traefik.get("wiki").status == 429
    [request] = traefik.gateway.requests
    assert request.path == "/page"
    assert request.headers["X-Team"] == "docs, {{ .Name }}"
    assert request.headers[SERVICE_HEADER] == "wiki:signature"


def test_a_router_to_an_internal_service_redirects_without_the_gateway(traefik):
    traefik.provide(
        traefik.service(
            "wiki",
            "routers.plain.rule=Host(`plain.test`)",
            "routers.plain.service=noop@internal",
            "routers.plain.middlewares=https",
            "middlewares.https.redirectscheme.scheme=https",
            "middlewares.https.redirectscheme.permanent=true",
        )
    )
    response = traefik.get("plain", "/page")
    assert (response.status, response.headers["Location"]) == (301, "https://plain.test/page")
    assert not traefik.gateway.requests


def test_error_pages_come_from_the_service_that_defines_them(traefik):
    pages = {
        "traefik.http.services.pages.loadbalancer.server.port": str(traefik.pages.port),
        "traefik.http.middlewares.pretty.errors.status": "401,500-599",
        "traefik.http.middlewares.pretty.errors.service": "pages",
        "traefik.http.middlewares.pretty.errors.query": "/{status}.html",
    }
    wiki = traefik.service("wiki", "routers.wiki.middlewares=pretty,login@file")
    traefik.provide(wiki | {"pages": pages})
    assert traefik.get("wiki")[:2] == (401, "pages")
    assert traefik.pages.requests[-1].path == "/401.html"


def example_labels(path, kind, version):
    """Yield a label for each option of the schema that the version has."""
    examples = {"TEXT": "a", "BOOLEAN": "True", "INTEGER": "+07", "DURATION": "1m.5s", "LIST": "a"}
    match kind:
        case schema.Since() if kind.is_in(version):
            yield from example_labels(path, kind.kind, version)
        case schema.Scalar():
            yield f"{path}={examples[kind.name]}"
        case schema.Section():
            for key, (_, option) in kind.options.items():
                yield from example_labels(f"{path}.{key}", option, version)
        case schema.MapOf():
            yield from example_labels(f"{path}.Key", kind.entry, version)
        case schema.ListOf():
            yield from example_labels(f"{path}[0]", kind.item, version)
        case schema.Untyped():
            yield from (f"{path}.{line}" for line in ("a=1", "b[0]=x", "c[0].d[0]=y", "e.f=z"))


def test_traefik_accepts_every_option_of_the_schema(traefik):
    lines = [*example_labels("routers.all", schema.ROUTER, traefik.version)]
    for name, (_, kind) in schema.MIDDLEWARE.options.items():
        lines += example_labels(f"middlewares.{name}.{name}", kind, traefik.version)
    names = {line.split(".")[1] for line in lines if line.startswith("middlewares.")}
    # The router's entry point doesn't exist, so Traefik decodes these without starting them.
    lines += [
        f"routers.all.middlewares={','.join(names)}",
        "routers.all.service=all",
        "middlewares.chain.chain.middlewares=retry",
        "middlewares.errors.errors.service=all",
    ]
    assert traefik.provide(traefik.service("all", *lines)) == {"all"}
    assert {f"all.{name}@http" for name in names} <= traefik.api("rawdata")["middlewares"].keys()


@pytest.mark.parametrize(
    ("line", "is_copied"),
    [
        ("middlewares.m.basicauth.user=ann", False),
        ("middlewares.m.basicauth=true", False),
        ("middlewares.m.compress=false", False),
        ("middlewares.m.retry.attempts=three", False),
        ("middlewares.m.retry.attempts=9223372036854775808", False),
        ("middlewares.m.retry.initialinterval=1d", False),
        ("middlewares.m.retry.initialinterval=9999999h", False),
        ("middlewares.m.headers.framedeny=yes", False),
        ("middlewares.m.addprefix.prefix=\N{LOCK}", False),
        ("middlewares.m.plugin.p.a=║x", False),
        (f"middlewares.m.headers.customrequestheaders.{'X' * 1100}=1", False),
        ("middlewares.m.basicauth.users=", False),
        ("middlewares.m.addprefix.prefix={{ .Name", True),
        ('middlewares.m.addprefix.prefix=Büro "1": #\t\n\x00\\/\'', True),
        ("middlewares.m.headers.allowedhosts=", True),
        ("middlewares.m.headers.customrequestheaders.<<=", True),
        ("middlewares.m.retry.initialinterval=5", True),
        ("middlewares.m.plugin.p=true", True),
        ("middlewares.m.redirectregex.regex=(", True),
    ],
    ids=lambda value: ascii(value)[:70],
)
def test_a_strange_label_affects_no_other_service(traefik, line, is_copied):
    strange = traefik.service("strange", "routers.strange.middlewares=m", line)
    assert ("strange" in traefik.provide(strange | traefik.service("wiki"))) == is_copied
    assert traefik.get("wiki").body == "gateway"


def test_an_empty_document_removes_the_routes(traefik):
    traefik.provide(traefik.service("wiki"))
    traefik.document = build_document([], gateway_url=traefik.gateway.url, check_path=HEALTH_PATH)
    until(lambda: traefik.get("wiki").status == 404)


def test_fifty_services_share_one_health_check_and_all_fail_over(traefik):
    names = [f"app{number}" for number in range(50)]
    traefik.provide({name: traefik.service(name)[name] for name in names})

    def servers():
        return {traefik.get(name).body for name in names}

    traefik.gateway.health_checks.clear()
    started = time.monotonic()
    until(lambda: len(traefik.gateway.health_checks) >= 3)
    assert time.monotonic() - started > 2
    assert servers() == {"gateway"}
    with traefik.gateway_down():
        until(lambda: servers() == {"app"}, within=15)
        traefik.provide({name: traefik.service(name)[name] for name in names})
        until(lambda: servers() == {"app"}, "failover after a reload", within=15)
    until(lambda: servers() == {"gateway"}, within=15)


def test_reloading_the_document_drops_no_request(traefik):
    wiki = traefik.service("wiki")
    traefik.provide(wiki)
    done = threading.Event()

    def load():
        bodies = set()
        while not done.is_set():
            bodies.add(traefik.get("wiki").body)
        return bodies

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(load) for _ in range(2)]
        try:
            for _ in range(10):
                traefik.provide(wiki)
        finally:
            done.set()
    assert [client.result() for client in clients] == [{"gateway"}] * 2
