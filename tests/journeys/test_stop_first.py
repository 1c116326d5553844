"""`--update-order stop-first` never overlaps two replicas, however long the old one drains."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor

from tests.backend_cases import on_a_swarm
from tests.journeys.echo_app import EchoApp
from tests.journeys.test_stopping import download
from tests.waiting import until

STOP_FIRST = ("--public", "--update-order", "stop-first")
OPTIONS = (*STOP_FIRST, "-e", "STOP_S=0")
#: Outlasts the minute that a swarm waits, even if the change takes 35 s to begin. The default drain
#: time is 120 s.
DOWNLOAD_S = 110
TIMEOUT_S = 300


def deploy_version(number):
    return lambda app: ("deploy", "--reset", *app.arguments, *OPTIONS, "-e", f"VERSION={number}")


def run(command):
    def change(app):
        with app.platform.funker.started(*command(app)) as process:
            assert process.wait(TIMEOUT_S) == 0, process.stderr.read()

    return change


def replace_secret(app):
    app.platform.funker.ok("secret", "create", "--replace", app.name, "-", stdin=b"new")


def kill_deploy(app):
    with app.platform.funker.started(*deploy_version(3)(app)) as deploy:
        until(lambda: app.platform.backend.find(app.name).wanted == 0, within=TIMEOUT_S)
        deploy.kill()


def fail_a_second_replica(app):
    """Cause an automatic rollback. Only version 2 needs the database to start."""
    (app.data / "database-down").touch()
    app.platform.backend.scale(app.name, 2, wait=False)


NEEDS_DATABASE = ("--health-path", "/healthz", "-e", "FUNKER_LOAD_TIMEOUT=10s")
#: By occasion: further options of version 2, the change, and the version that serves afterwards.
OCCASIONS = {
    "deploy": ((), run(deploy_version(3)), "3"),
    "rollback": ((), run(lambda app: ("rollback", app.name)), "1"),
    "restart": ((), run(lambda app: ("restart", app.name)), "2"),
    "secret": (("--secret", "first-secret"), replace_secret, "2"),
    "killed": ((), kill_deploy, "2"),
    "automatic": (NEEDS_DATABASE, fail_a_second_replica, "1"),
}


def deploy_versions(app, occasion):
    options, _, version = OCCASIONS[occasion]
    if version == "1":
        app.deploy(*OPTIONS)
    app.deploy(*OPTIONS, "-e", "VERSION=2", *options)


def change_during_a_download(app, occasion):
    _, change, version = OCCASIONS[occasion]
    with ThreadPoolExecutor(1) as thread, download(app, DOWNLOAD_S) as response:
        earlier = len(app.events())
        changed = thread.submit(change, app)
        assert len(response.read(2 * DOWNLOAD_S - 2)) == 2 * DOWNLOAD_S - 2
        events = app.events()[earlier:]
        if change is fail_a_second_replica:
            events = [event for event in events if event.endswith("1")]
        assert events == [], app.name
        earlier = len(app.events())
        response.read()
        changed.result()
    until(lambda: f"serve {version}" in app.events()[earlier:], app.name, within=TIMEOUT_S)
    assert app.events()[earlier] == "saved 2"
    assert app.echo()["version"] == version
    assert not app.platform.backend.find(app.name).pinned


def deploy_over_a_slow_server(app):
    """The old replica has no request, but its server needs more than a minute to stop."""
    app.deploy(*STOP_FIRST, "--stop-timeout", "90s", "-e", "STOP_S=70")
    run(deploy_version(2))(app)
    assert app.events() == ["serve 1", "saved 1", "serve 2"]
    assert app.request("GET", "/").status == 200


@on_a_swarm
def test_no_replica_starts_while_the_old_one_needs_over_a_minute_to_drain_or_stop(platform):
    apps = {occasion: EchoApp(platform, f"first-{occasion}") for occasion in OCCASIONS}
    slow_app = EchoApp(platform, "first-slow")
    with contextlib.ExitStack() as cleanup:
        platform.funker.ok("secret", "create", "first-secret", "-", stdin=b"old")
        cleanup.callback(platform.funker, "secret", "rm", "-y", "first-secret")
        for app in (*apps.values(), slow_app):
            cleanup.callback(platform.funker, "rm", "-y", app.name)
        with ThreadPoolExecutor(len(apps) + 1) as threads:
            list(threads.map(deploy_versions, apps.values(), OCCASIONS))
            slow_deploy = threads.submit(deploy_over_a_slow_server, slow_app)
            list(threads.map(change_during_a_download, apps.values(), OCCASIONS))
            slow_deploy.result()
