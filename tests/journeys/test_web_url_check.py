"""The deploy of a web app requests its URL from the new version."""

from __future__ import annotations

import json

import pytest

from funker.backends.propagation import router_status
from funker.names.canaries import canary_of
from funker.protocol.key_permissions import DEPLOY
from funker.spec.canary import as_canary
from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.journeys.echo_app import EchoApp, continuous_requests
from tests.journeys.hosting import lab_registry
from tests.ports import free_port
from tests.waiting import until

REFUSES = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(400)

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
BROKEN = ("--public", "-e", "VERSION=2", "-e", "FRONT_PAGE=500")
OUTPUT = "the front page of version 2 has the status"


@pytest.fixture
def app(platform):
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


def requests_to(app: EchoApp, version: int) -> list[dict[str, str]]:
    """Return the headers of each request for the front page."""
    path = app.data / f"front-page-{version}"
    return [*map(json.loads, path.read_text().splitlines())] if path.exists() else []


def assert_refused(app: EchoApp, finished, *, has_output: bool = True) -> None:
    assert finished.code == 1, finished
    assert f"http://{app.host}" in finished.stderr
    assert "gives status 500 in the new replicas" in finished.stderr
    assert OUTPUT in finished.stderr or not has_output
    until(lambda: app.request("GET", "/").status == 200)
    assert app.echo()["version"] == "1"
    assert canary_of(app.name) not in app.platform.backend.deployed()
    assert [version.number for version in app.platform.backend.versions(app.name)] == [1]


@on_backends(
    ["options"],
    [
        local((), marks=[pytest.mark.smoke], id="update"),
        local(("--canary", "50%"), id="canary"),
        swarm((), id="update"),
        swarm(("--canary", "50%"), id="canary"),
    ],
)
def test_no_visitor_reaches_a_version_whose_url_gives_500(app, options):
    app.deploy("--public")
    with continuous_requests(app):
        assert_refused(app, app.try_deploy(*BROKEN, *options))
    assert len(requests_to(app, 2)) == 2


@on_backends(
    ["options"],
    [
        local(("--update-order", "stop-first"), id="stop-first"),
        local(("--isolation", "container"), id="container"),
        swarm(("--update-order", "stop-first"), id="stop-first"),
    ],
)
def test_the_old_version_returns_if_the_new_one_cannot_be_tried_beforehand(app, options):
    app.deploy("--public", *options)
    assert_refused(app, app.try_deploy(*BROKEN, *options))


@on_both_backends
def test_a_new_version_gets_one_anonymous_request_whose_redirect_is_not_followed(app):
    for version in (1, 2):  # through the router, and in a preflight
        finished = app.deploy("--public", "-e", f"VERSION={version}", "-e", "FRONT_PAGE=302")
        assert "status 302" not in finished.stderr
        (headers,) = requests_to(app, version)
        assert f"  http://{headers['host']} " in finished.stderr
        assert not headers.keys() & {"x-forwarded-user", "authorization", "cookie"}
    assert router_status(app.platform.backend).functions[app.name].calls == 0


@pytest.mark.parametrize(
    ("old", "new", "warning"),
    [
        ("", "400", "status 400"),
        ("200", "503", "status 503"),
        ("200", "500 200", "status 500, and then status 200"),
    ],
)
def test_another_error_is_a_warning_with_the_app_s_output(app, old, new, warning):
    if old:
        app.deploy("--public", "-e", f"FRONT_PAGE={old}")
    finished = app.deploy("--public", "-e", "VERSION=2", "-e", f"FRONT_PAGE={new}")
    assert f" gives {warning}. " in finished.stderr
    assert OUTPUT in finished.stderr


@pytest.mark.parametrize(
    ("page", "warning"),
    [
        ("loop", "a redirect to itself"),
        ("cut", "a response that breaks off"),
        ("short", "a response that breaks off"),
        ("drop", "no response"),
        ("chunked", ""),
        ("unframed", ""),
        ("endless", ""),
    ],
)
def test_a_page_that_no_visitor_can_read_is_a_warning(app, page, warning):
    options = ("--public", "-e", "FRONT_PAGE=200", "-e", f"RAW_PAGE={page}")
    for version in (1, 2):  # through the router, and in a preflight
        messages = app.deploy(*options, "-e", f"VERSION={version}").stderr
        # A replica reads a small body whole, before it sends the router anything.
        expected = "no response" if (page, version) == ("short", 1) else warning
        assert (f" gives {expected}" in messages) == bool(warning), messages
        assert (f"the front page of version {version}" in messages) == bool(warning)


@on_both_backends
def test_a_sleeping_version_stays_and_is_not_woken(platform, app):
    options = ("--min", "0", "--idle", "1s")
    app.deploy("--public", *options, "-e", "FRONT_PAGE=200")
    until(lambda: not router_status(platform.backend).functions[app.name].replicas)
    refused = app.try_deploy(*BROKEN, *options)
    assert len(requests_to(app, 1)) == 1
    assert_refused(app, refused)


@on_both_backends
def test_a_private_version_stays(platform, app):
    app.deploy()
    refused = app.try_deploy("-e", "VERSION=2", "-e", "FRONT_PAGE=500")
    assert (refused.code, "status 500 in the new replicas" in refused.stderr) == (1, True), refused
    assert [version.number for version in platform.backend.versions(app.name)] == [1]
    assert "FRONT_PAGE" not in platform.backend.deployed()[app.name].env


def test_a_broken_first_deploy_stays_and_can_be_closed_but_each_deploy_fails(platform, app):
    for options in (BROKEN, BROKEN[1:]):
        failed = app.try_deploy(*options)
        assert (failed.code, "is deployed, but" in failed.stderr) == (1, True), failed
        assert platform.backend.deployed()[app.name].public == ("--public" in options)


def test_the_option_turns_the_check_off_and_a_rollback_makes_none(platform, app):
    app.deploy("--public")
    assert "status 500" not in app.deploy(*BROKEN, "--no-url-check").stderr
    assert platform.funker("deploy", app.source, "-e", "VERSION=4").code == 1
    app.deploy("--public", "-e", "VERSION=3")
    platform.funker.ok("rollback", app.name)
    assert requests_to(app, 2) == []


@on_both_backends
def test_a_deploy_with_a_key_is_checked_by_the_controller(platform, app):
    options, registry = ["--remote-deploy"], "127.0.0.1:1"  # the local backend needs no registry
    if platform.backend.name == "swarm":
        options += ["--publish", str(free_port())]
        registry = lab_registry()
    platform.funker.ok("up", *options)
    key = platform.sources / "ci.key"
    key.write_text(platform.funker.ok("keys", "create", "ci", "--call", DEPLOY).stdout)
    app.deploy("--public", "--registry", registry)

    def deploy(*options):
        words = (
            "deploy",
            "--reset",
            *app.arguments,
            "--key",
            key,
            "--registry",
            registry,
            *options,
        )
        return platform.funker(*words, env={"FUNKER_BACKEND": platform.backend.name})

    assert_refused(app, deploy(*BROKEN), has_output=False)
    warned = deploy("--public", "-e", "VERSION=2", "-e", "FRONT_PAGE=400")
    assert (warned.code, " gives status 400. " in warned.stderr) == (0, True), warned
    assert OUTPUT in warned.stderr
    unchecked = deploy(*BROKEN, "--no-url-check")
    assert (unchecked.code, "status 500" in unchecked.stderr) == (0, False), unchecked
    spec = platform.backend.deployed()[app.name]
    platform.backend.deploy(as_canary(spec.changed(env=spec.env | {"VERSION": "3"}), 0.5))
    reverted = deploy(*BROKEN, "--no-url-check")
    assert (reverted.code, "--next was removed" in reverted.stderr) == (0, True), reverted
    assert canary_of(app.name) not in platform.backend.deployed()
    platform.funker.ok("keys", "rm", "ci")


def test_a_project_is_checked_and_warns_again_if_nothing_has_changed(platform, app):
    def deploy(version, status, **settings):
        env = {"DATA": str(app.data), "VERSION": str(version), "FRONT_PAGE": str(status)}
        settings |= {"command": "python3 app.py", "port": 8000, "http_host": app.host}
        function = {"source": str(app.source), "public": True, "env": env, **settings}
        project = {"name": app.name, "functions": {app.name: function}}
        (app.data / "funker.yaml").write_text(json.dumps(project))
        return platform.funker("deploy", cwd=app.data)

    assert deploy(1, 200).code == 0
    assert_refused(app, deploy(2, 500))
    for _ in range(2):
        finished = deploy(2, 404)
        assert (finished.code, " gives status 404. " in finished.stderr) == (0, True), finished
    assert deploy(2, 500, url_check=False).code == 0


def set_secret(app: EchoApp, password: str, *options: str):
    value = f"pg://me:zq7{password}@db/x".encode()
    return app.platform.funker("secret", "create", app.name, "--replace", *options, stdin=value)


def with_secret(app: EchoApp) -> tuple[str, ...]:
    return ("--public", "-e", "FRONT_PAGE=200", "--secret", f"source={app.name},target=db")


@on_both_backends
def test_quoted_output_has_no_secret_and_the_log_is_whole(platform, app):
    set_secret(app, "wrong")
    failed = app.try_deploy(*with_secret(app), "--release-command", "python3 app.py migrate")
    assert failed.code == 1, failed
    assert "connected to (hidden)" in failed.stderr
    assert "login failed for (hidden)" in failed.stderr
    refused = set_secret(app, "crash").stderr
    assert "can't connect to (hidden)" in refused
    assert "zq7" not in failed.stderr + refused
    log = platform.funker.ok("logs", app.name)
    assert "login failed for pg://me:zq7wrong@db/x" in log.stdout + log.stderr


REFUSED_RESTART = "gives status 500 in the new replicas"


@on_backends(
    ["options"],
    [
        local((), id="update"),
        local(("--update-order", "stop-first"), id="stop-first"),
        swarm((), id="update"),
        swarm(("--update-order", "stop-first"), id="stop-first"),
    ],
)
def test_a_secret_that_breaks_the_url_is_refused(app, options):
    set_secret(app, "good")
    app.deploy(*with_secret(app), *options)
    refused = set_secret(app, "wrong")
    assert (refused.code, REFUSED_RESTART in refused.stderr) == (1, True), refused
    assert "keeps its old value" in refused.stderr
    assert "zq7" not in refused.stderr
    until(lambda: app.request("GET", "/").status == 200)
    forced = set_secret(app, "wrong", "--force")
    assert (forced.code, " gives status 500" in forced.stderr) == (0, True), forced


@on_both_backends
def test_a_restart_that_breaks_the_url_is_refused(platform, app):
    app.deploy("--public", "-e", "FRONT_PAGE=200")
    (app.data / "bad-start").touch()
    with continuous_requests(app):
        refused = platform.funker("restart", app.name)
    assert (refused.code, REFUSED_RESTART in refused.stderr) == (1, True), refused
    assert "status 500" not in platform.funker.ok("restart", app.name, "--no-url-check").stderr


@pytest.mark.parametrize("command", ["deploy", "secret"])
def test_either_command_turns_off_the_check_of_a_new_secret(app, command):
    options = {"deploy": [], "secret": [], command: ["--no-url-check"]}
    set_secret(app, "good")
    app.deploy(*with_secret(app), "--update-order", "stop-first", *options["deploy"])
    replaced = set_secret(app, "wrong", *options["secret"])
    assert (replaced.code, "status 500" in replaced.stderr) == (0, False), replaced


def test_an_app_that_refuses_every_page_stays_but_its_deploy_fails(platform, app, tmp_path):
    (source := tmp_path / "refusing").mkdir()
    (source / "app.py").write_text(REFUSES)
    options = ("--public", f"--port={free_port()}", "--command=python3 app.py")
    for _ in ("new", "unchanged"):
        finished = platform.funker("deploy", source, app.name, *options)
        assert (finished.code, "ALLOWED_HOSTS" in finished.stderr) == (1, True), finished
        assert app.name in platform.backend.deployed()
