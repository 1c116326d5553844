"""A web app's replica finishes its responses, and then its server has time to stop."""

from __future__ import annotations

import contextlib
import http.client
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.backend_cases import local, on_backends, swarm
from tests.journeys.echo_app import EchoApp
from tests.waiting import until

#: The server needs 8 s of the 10 s that it has by default.
SLOW = ("--public", "-e", "STOP_S=8")
STOP_FIRST = ("--update-order", "stop-first")


def command(*words):
    return lambda app: app.platform.funker.ok(*(word.format(app.name) for word in words))


#: By occasion: the app's options, what stops a replica, and how many servers must then have saved.
STOP_CAUSES = {
    "sleep": (("--min", "0", "--idle", "2s"), lambda _: None, 1),
    "scale-down": (("--replicas", "2"), command("scale", "{}=1"), 1),
    "deploy": ((), lambda app: app.deploy(*SLOW, "-e", "EDITED=1"), 2),  # with the preflight
    "stop-first": (STOP_FIRST, lambda app: app.deploy(*SLOW, *STOP_FIRST, "-e", "EDITED=1"), 1),
    "restart": ((), command("restart", "{}"), 2),  # with the preflight
    "rm": ((), command("rm", "-y", "{}"), 1),
}


@pytest.fixture
def app(platform):
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


def stop_on(occasion, app):
    options, stop, stopped = STOP_CAUSES[occasion]
    try:
        app.deploy(*SLOW, *options)
        until(lambda: app.request("GET", "/").status == 200)
        stop(app)
        until(lambda: app.events().count("saved 1") >= stopped, occasion)
        if occasion == "stop-first":
            assert app.events() == ["serve 1", "saved 1", "serve 1"]
    finally:
        app.platform.funker("rm", "-y", app.name)
    until(lambda: app.events().count("saved 1") == app.events().count("serve 1"), occasion)


@on_backends(
    ["occasions"],
    [
        local(["sleep", "rm"], id="sleep-rm"),
        local(["scale-down", "deploy", "stop-first", "restart"], id="replacements"),
        swarm(["sleep", "rm"], id="sleep-rm"),
    ],
)
def test_a_slow_server_gets_its_stop_timeout_whatever_stops_the_replica(platform, occasions):
    apps = [EchoApp(platform, f"slow-{occasion}") for occasion in occasions]
    with ThreadPoolExecutor(len(apps)) as threads:
        list(threads.map(stop_on, occasions, apps))


def test_a_server_gets_its_stop_timeout_when_the_local_controller_stops(platform, app):
    """This is the local backend's node drain. See `tests/swarm/test_drained_node.py`."""
    app.deploy(*SLOW)
    platform.funker.ok("down", "-y")
    events = app.events()
    platform.funker.ok("up", "--backend", "local")
    assert events == ["serve 1", "saved 1"]


@contextlib.contextmanager
def download(app, seconds):
    until(lambda: app.request("GET", "/").status == 200)
    with contextlib.closing(app.connection()) as connection:
        connection.request("GET", f"/download/{seconds}", headers={"Host": app.host})
        yield connection.getresponse()


def test_a_download_outlasts_the_timeout_and_a_deploy(app):
    options = ("--public", "--timeout", "1s", "-e", "STOP_S=0")
    app.deploy(*options)
    with download(app, 25) as response:
        app.deploy(*options, "-e", "VERSION=2")
        assert "saved 1" not in app.events()
        assert len(response.read()) == 50
    until(lambda: "saved 1" in app.events())


def test_the_drain_timeout_ends_a_download_before_the_server_stops(platform, app):
    app.deploy("--public", "--drain-timeout", "1s", "-e", "STOP_S=3")
    with download(app, 600) as response, platform.funker.started("scale", f"{app.name}=0") as scale:
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            response.read()
        assert "saved 1" not in app.events()
        assert scale.wait(60) == 0
    until(lambda: "saved 1" in app.events())
    log = "".join(line.text for line in platform.backend.logs(app.name))
    assert "drain timeout of 1 s" in log
