"""The routing and access settings of web apps, and what their owner sees of the requests."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.protocol.status import RouterStatus
from tests.backend_cases import on_both_backends
from tests.journeys.conftest import Platform
from tests.journeys.echo_app import EchoApp
from tests.waiting import until

MONITOR = {"User_Agent": "Uptime-Kuma/2.0"}


@pytest.fixture(scope="module")
def private(platform: Platform) -> Iterator[EchoApp]:
    app = EchoApp(platform, "tool")
    app.deploy(
        *("--http-host", "www.tool.test", "--http-redirect", "--public-path", "/hooks"),
        *("--sticky", "--replicas", "2"),
    )
    until(lambda: app.request("GET", "/hooks").status == 200)
    yield app
    platform.funker.ok("rm", "-y", app.name)


@pytest.fixture(scope="module")
def bearer(platform: Platform, private: EchoApp) -> Iterator[str]:
    token = platform.funker.ok("keys", "create", "ada", "--call", "tool", "--json").json["token"]
    until(lambda: private.request("GET", "/", Authorization=f"Bearer {token}").status == 200)
    yield f"Bearer {token}"
    platform.funker.ok("keys", "rm", "ada")


@pytest.fixture
def app(platform: Platform) -> Iterator[EchoApp]:
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


@on_both_backends
@pytest.mark.smoke
def test_a_public_path_needs_no_token_and_has_no_user(private, bearer):
    assert private.echo("/hooks/push", "POST", Authorization="Own 1")["headers"]["authorization"]
    headers = private.echo("/hooks", Authorization=bearer, X_Forwarded_User="root")["headers"]
    assert not {"authorization", "x-forwarded-user"} & headers.keys()


@pytest.mark.parametrize(
    "path",
    ["/", "/hooksecret", "/HOOKS", "/hooks/../admin", "/hooks/%2e%2e/admin", "/hooks/..;/admin"],
)
def test_other_paths_stay_private(private, path):
    assert private.request("GET", path).status == 401


def test_a_public_path_does_not_allow_anonymous_jobs(platform, private):
    assert platform.request("/async-function/tool/hooks", "{}")[0] == 401


def test_the_funker_authorization_header_leaves_authorization_to_the_app(private, bearer):
    headers = private.echo(Funker_Authorization=bearer, Authorization="AWS4 key")["headers"]
    assert (headers["authorization"], headers["x-forwarded-user"]) == ("AWS4 key", "ada")
    assert "funker-authorization" not in headers
    assert private.request("GET", "/", Funker_Authorization="Bearer funker_wrong").status == 403
    assert b"Funker-Authorization" in private.request("GET", "/", Authorization="Bearer own").body


def test_other_host_names_redirect_to_the_first(platform, private):
    response = private.request("POST", "/a?b=c", Host="www.tool.test:8080")
    assert (response.status, response.headers["location"]) == (308, "http://tool.test:8080/a?b=c")
    rival = EchoApp(platform, "rival").try_deploy("--http-host", "www.tool.test")
    assert (rival.code, "belongs to tool" in rival.stderr) == (2, True), rival


@on_both_backends
def test_a_sticky_session_stays_on_its_replica_until_that_is_gone(platform, private):
    def new_session() -> tuple[str, str]:
        response = private.request("GET", "/hooks")
        return json.loads(response.body)["server"], response.headers["set-cookie"].split(";")[0]

    cookies = {}
    with ThreadPoolExecutor(8) as threads:

        def has_both_replicas() -> bool:
            cookies.update(threads.map(lambda _: new_session(), range(8)))
            return len(cookies) == 2

        until(has_both_replicas)
        assert "set-cookie" not in private.request("GET", "/hooks/shared.css").headers
        for server, cookie in cookies.items():
            seen = threads.map(lambda _, c=cookie: private.echo("/hooks", Cookie=c), range(40))
            assert {request["server"] for request in seen} == {server}
            assert "set-cookie" not in private.request("GET", "/hooks", Cookie=cookie).headers

    platform.funker.ok("scale", "tool=1")

    def moved() -> list[str]:
        responses = [private.request("GET", "/hooks", Cookie=cookie) for cookie in cookies.values()]
        assert [response.status for response in responses] == [200, 200]
        return [r.headers["set-cookie"] for r in responses if "set-cookie" in r.headers]

    (replacement,) = until(moved)
    assert replacement.split(";")[0] in cookies.values()


@pytest.mark.parametrize(
    ("method", "target"),
    [("LIST", "/a"), ("VERSION-CONTROL", "/a"), ("OPTIONS", "*"), ("GET", "/a?"), ("GET", "/a//b")],
)
def test_methods_and_targets_pass_unchanged(private, bearer, method, target):
    seen = private.echo(target, method, Authorization=bearer)
    assert (seen["method"], seen["target"]) == (method, target)


@pytest.mark.smoke
def test_calls_show_method_path_and_status_and_a_500_has_failed(platform, private):
    assert private.request("POST", "/hooks/broken?token=secret").status == 500
    (call,) = until(lambda: platform.funker.ok("calls", "tool", "--failed", "--json").json)[:1]
    assert (call["method"], call["path"], call["status"]) == ("POST", "/hooks/broken", 500)
    assert call["outcome"] == "server_error"
    table = platform.funker.ok("calls", "tool", "--failed").stdout
    assert table.splitlines()[1].split()[2:6] == ["server_error", "500", "POST", "/hooks/broken"]
    assert "secret" not in json.dumps(call)
    until(lambda: "no stock" in platform.funker.ok("logs", "tool", "--call", call["id"]).stdout)


def test_keep_prefix_passes_the_full_path_to_the_app(app):
    app.deploy("--public", "--http-path", "/wiki", "--keep-prefix", "--http-host", "alias.test")
    until(lambda: app.request("GET", "/wiki/").status == 200)
    for host in (app.host, "alias.test"):
        seen = app.echo("/wiki/page?a=1", Host=host)
        assert seen["target"] == "/wiki/page?a=1"
        assert "x-forwarded-prefix" not in seen["headers"]
    assert app.request("GET", "/wiki/").headers["location"] == "/login"


def test_a_deploy_keeps_the_command_and_validates_new_options_with_the_old_ones(platform, app):
    app.deploy("--public", "--http-host", "alias.test")
    platform.funker.ok("deploy", app.source, "--sticky", "--http-path", "/store")
    until(lambda: "set-cookie" in app.request("GET", "/store/").headers)
    platform.funker.ok("deploy", app.source, "--http-host", "new.test")
    assert platform.backend.find(app.name).spec.http_host == "new.test"


def test_traffic_moves_only_when_the_health_path_succeeds(app):
    app.deploy("--public")
    checked = ("--public", "--health-path", "/ready", "-e", "VERSION=2")
    failed = app.try_deploy(*checked, "-e", "FUNKER_LOAD_TIMEOUT=20s")
    assert (failed.code, "/ready returns status 404" in failed.stderr) == (1, True), failed.stderr
    assert app.echo()["version"] == "1"
    (app.data / "ready").touch()
    app.deploy(*checked)
    assert app.echo()["version"] == "2"


def test_an_uptime_monitor_reaches_an_awake_app_but_does_not_keep_it_awake(platform, app):
    app.deploy("--public", "--min", "0", "--idle", "5s")

    def monitor_reaches_app() -> bool:
        app.request("GET", "/")  # keeps the app awake
        return app.request("GET", "/broken", **MONITOR).status == 500

    until(monitor_reaches_app)
    until(lambda: app.request("GET", "/broken", **MONITOR).body.endswith(b"is asleep\n"))
    starts = len(app.events())
    for _ in range(20):
        assert app.request("GET", "/", **MONITOR).status == 200
    with platform.backend.controller() as controller:
        assert not RouterStatus.from_json(controller.query("status")).functions[app.name].wanted
    assert len(app.events()) == starts


def test_identity_headers_of_a_trusted_proxy_dont_pass_without_a_token(local_platform):
    app = EchoApp(local_platform, "behind")
    identity = {"X_Forwarded_User": "ada", "X_Forwarded_Email": "ada@example.com"}
    app.deploy("--public")
    assert not {"x-forwarded-user", "x-forwarded-email"} & app.echo(**identity)["headers"].keys()


def test_a_server_that_does_not_speak_http_1_fails_its_deploy_with_a_hint(local_platform):
    server = """
        import os, socket

        listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
        while True:  # like a gRPC server: an HTTP/2 SETTINGS frame, whatever the client sends
            with listener.accept()[0] as connection:
                connection.recv(1000)
                connection.sendall(bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
    """
    source = local_platform.write("", "grpc", server_py=textwrap.dedent(server))
    failed = local_platform.funker(
        "deploy", source, "--port", "5051", "--command", "python3 server.py"
    )
    assert failed.code == 1, failed
    assert "doesn't respond with HTTP/1" in failed.stderr
    assert "gRPC" in failed.stderr
    assert "Traceback" not in failed.stderr
