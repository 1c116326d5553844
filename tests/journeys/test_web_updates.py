"""Updates of apps that lock their data (`--update-order`) or migrate it (`--release-command`)."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator

import pytest

from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.journeys.conftest import Platform
from tests.journeys.echo_app import EchoApp, continuous_requests
from tests.ports import free_port
from tests.waiting import until

LOCKING = ("--public", "-e", "LOCK=1")
STOP_FIRST = (*LOCKING, "--update-order", "stop-first")
MIGRATE = ("--release-command", "python3 app.py migrate")


@pytest.fixture
def app(platform: Platform) -> Iterator[EchoApp]:
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


def test_an_app_with_a_lock_fails_with_a_hint_and_then_updates_with_stop_first(platform, app):
    app.deploy(*LOCKING, "--max", "1")
    failed = app.try_deploy(*LOCKING, "--max", "1", "-e", "VERSION=2")
    assert (failed.code, "--update-order stop-first" in failed.stderr) == (1, True), failed
    assert "--limit-pids" not in failed.stderr
    with continuous_requests(app):
        app.deploy(*STOP_FIRST, "-e", "VERSION=2")
        assert app.echo()["version"] == "2"
        platform.funker.ok("rollback", app.name)  # to a version without the option
        assert app.echo()["version"] == "1"
    assert app.events() == ["serve 1", "serve 2", "serve 1"]


@on_both_backends
def test_requests_wait_for_the_old_version_if_the_new_one_fails(platform, app):
    app.deploy(*STOP_FIRST)
    assert platform.backend.find(app.name).spec.scale.max == 1
    with continuous_requests(app):
        failed = app.try_deploy(*STOP_FIRST, "-e", "VERSION=2", "-e", "BROKEN=1")
        assert (failed.code, "this version can't start" in failed.stderr) == (1, True), failed
        assert app.echo()["version"] == "1"


def test_an_open_event_stream_does_not_hold_up_a_stop_first_update(app):
    long_timeout = (*STOP_FIRST, "--timeout", "1h")  # the old replica would wait this long
    app.deploy(*long_timeout)
    until(lambda: app.request("GET", "/").status == 200)
    with contextlib.closing(app.connection()) as connection:
        connection.request("GET", "/events", headers={"Host": app.host})
        assert connection.getresponse().readline() == b"data: tick\n"
        app.deploy(*long_timeout, "-e", "VERSION=2")
    assert app.events() == ["serve 1", "serve 2"]


def test_a_new_secret_restarts_a_stop_first_app_without_a_second_replica(platform, app):
    platform.funker.ok("secret", "create", "db", "-", stdin=b"old")
    app.deploy(*STOP_FIRST, "--secret", "db")
    with continuous_requests(app):
        platform.funker.ok("secret", "create", "--replace", "db", "-", stdin=b"new")
    assert len(app.events()) > 1


@pytest.mark.smoke
def test_a_release_command_runs_once_for_each_image_before_it_serves(platform, app):
    assert "migrating to 1" in app.deploy("--public", *MIGRATE).stderr
    assert app.events()[:2] == ["migrate 1", "serve 1"]
    app.deploy("--public", *MIGRATE, "-e", "VERSION=2")  # the same image
    app.edit()
    app.deploy("--public", *MIGRATE, "-e", "VERSION=3")
    platform.funker.ok("rollback", app.name)
    events = app.events()
    assert [event for event in events if "migrate" in event] == ["migrate 1", "migrate 3"]
    assert events.index("migrate 3") < events.index("serve 3")


@on_backends(
    ["options"],
    [
        local(("--public",), id="start-first"),
        local(STOP_FIRST, id="stop-first"),
        swarm(STOP_FIRST, id="stop-first"),
    ],
)
def test_a_failed_release_command_leaves_the_old_version_serving(platform, app, options):
    app.deploy(*options, *MIGRATE)
    app.edit()
    with continuous_requests(app):
        failed = app.try_deploy(*options, *MIGRATE, "-e", "VERSION=2", "-e", "MIGRATION_STATUS=3")
        assert failed.code == 1, failed
        assert "exited with status 3" in failed.stderr
        assert app.echo()["version"] == "1"
        assert "serve 2" not in app.events()
        assert not platform.backend.find(app.name).pinned
        app.deploy(*options, *MIGRATE, "-e", "VERSION=2")
        assert app.echo()["version"] == "2"
    assert not platform.backend.find(app.name).pinned


def test_sigterm_during_a_stop_first_release_command_lets_the_deploy_finish(platform, app):
    def write_project(version: int) -> None:
        env = {"DATA": str(app.data), "VERSION": str(version)}
        settings = {
            "source": app.name,
            "command": "python3 app.py",
            "port": free_port(),
            "env": env,
        }
        settings |= {"update_order": "stop-first", "release_command": MIGRATE[1]}
        file.write_text(json.dumps({"name": app.name, "functions": {app.name: settings}}))

    file = platform.sources / f"{app.name}.yaml"
    write_project(1)
    platform.funker.ok("deploy", "--file", file)
    write_project(2)
    app.edit()
    (app.data / "hold").touch()
    with platform.funker.started("deploy", "--file", file) as deploy:
        try:
            until(lambda: "migrate 2" in app.events(), within=120)
            deploy.terminate()
            assert any(b"is stopped for its release command" in line for line in deploy.stderr)
        finally:
            (app.data / "hold").unlink()
        assert deploy.wait(120) == 0
    assert app.events()[-1] == "serve 2"


def test_an_app_stays_stopped_while_the_release_command_of_an_interrupted_deploy_runs(
    platform, app
):
    options = (*STOP_FIRST, *MIGRATE)
    app.deploy(*options)
    app.edit()
    (app.data / "hold").touch()
    try:
        with platform.funker.started(
            "deploy", *app.arguments, *options, "-e", "VERSION=2"
        ) as deploy:
            until(lambda: "migrate 2" in app.events(), within=120)
            deploy.terminate()
            assert any(b"is stopped for its release command" in line for line in deploy.stderr)
            deploy.terminate()
            assert deploy.wait(60) == 130
        assert platform.backend.find(app.name).wanted == 0
    finally:
        (app.data / "hold").unlink()
    app.deploy(*options, "-e", "VERSION=2")
    assert app.events() == ["migrate 1", "serve 1", "migrate 2", "migrate 2", "serve 2"]


@on_both_backends
def test_a_new_secret_neither_stops_nor_repeats_a_release_command(platform, app):
    funker, secret = platform.funker, f"{app.name}-token"
    options = ("--public", "--secret", secret, *MIGRATE)
    funker.ok("secret", "create", secret, stdin=b"old")
    app.deploy(*options)
    app.edit()

    def replace():
        return funker("secret", "create", secret, "--replace", "--force", stdin=b"new")

    (app.data / "hold").touch()
    try:
        with funker.started("deploy", *app.arguments, *options, "-e", "VERSION=2") as deploy:
            until(lambda: "migrate 2" in app.events(), within=120)
            deploy.terminate()
            assert b"keeps running, and the next deploy waits for it" in deploy.stderr.read()
            assert deploy.wait(60) == 130
        during = replace()
        if platform.backend.name == "local":  # where a secret is a file
            assert during.code == 0, during
        else:
            for refused in (during, funker("keys", "rotate", app.name)):
                assert (refused.code, "Nothing was changed" in refused.stderr) == (2, True), refused
    finally:
        (app.data / "hold").unlink()
    until(lambda: replace().code == 0, within=120)
    assert [event for event in app.events() if "migrate" in event] == ["migrate 1", "migrate 2"]
    in_use = funker("secret", "rm", "-y", secret)
    released_code = 2 if platform.backend.name == "local" else 125
    assert (in_use.code, "rpc error" in in_use.stderr) == (released_code, False), in_use
    funker.ok("rm", "-y", app.name)
    funker.ok("secret", "rm", "-y", secret)


def test_a_failed_release_command_creates_no_function(platform, app):
    failed = app.try_deploy("--release-command", "echo one && no-such-program")
    assert (failed.code, "status 127" in failed.stderr) == (1, True), failed
    assert app.name not in platform.backend.deployed()


def test_a_release_command_runs_once_before_the_checks(app):
    app.deploy("--public")
    app.deploy("--public", *MIGRATE, "-e", "VERSION=2", "--check", "a=1")
    events = app.events()
    assert events.count("migrate 2") == 1
    assert events.index("migrate 2") < events.index("serve 2")
