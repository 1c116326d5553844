"""`funker restart`: a rolling restart that fails closed."""

from __future__ import annotations

import pytest

from tests.backend_cases import on_both_backends
from tests.journeys.echo_app import EchoApp, continuous_requests


@pytest.fixture
def app(platform):
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


@on_both_backends
def test_a_restart_replaces_all_replicas_or_none(platform, app):
    app.deploy("--public", "--replicas", "2")
    with continuous_requests(app):
        old = app.servers()
        (app.data / "broken").touch()
        failed = platform.funker("restart", app.name)
        assert (failed.code, "this version can't start" in failed.stderr) == (1, True), failed
        assert "weren't replaced" in failed.stderr
        assert app.events() == ["serve 1"] * 2

        (app.data / "broken").unlink()
        restarted = platform.funker.ok("restart", app.name, app.name)
        assert restarted.stdout == f"{app.name}\n"
        assert "restarted with 2 replicas" in restarted.stderr
        assert "version" not in restarted.stderr
        assert not app.servers() & old
    assert len(platform.backend.versions(app.name)) == 1
    assert "unchanged" in app.deploy("--public", "--replicas", "2").stderr
    assert app.events() == ["serve 1"] * 5  # with the preflight


def test_a_restart_needs_replicas_and_known_names(platform, app):
    app.deploy("--public")
    assert platform.funker("restart", app.name, "missing").code != 0
    platform.funker.ok("scale", f"{app.name}=0")
    assert "no replicas to restart" in platform.funker.ok("restart", app.name).stderr
    assert app.events() == ["serve 1"]


def test_only_a_key_for_the_admin_api_may_restart(platform, app):
    app.deploy("--public", "--update-order", "stop-first")
    keys = {}
    for name, scope in {"ci": "funker.fleet:deploy", "admin": "funker.fleet"}.items():
        keys[name] = platform.sources / f"{name}.key"
        keys[name].write_text(platform.funker.ok("keys", "create", name, "--call", scope).stdout)
    refused = platform.funker("restart", app.name, "--key", keys["ci"])
    assert (refused.code != 0, "--call funker.fleet`" in refused.stderr) == (True, True), refused
    missing = platform.funker("restart", "missing", "--key", keys["admin"])
    assert (missing.code != 0, "too old" in missing.stderr) == (True, False), missing
    assert "older" not in missing.stderr
    with continuous_requests(app):
        assert (
            platform.funker.ok("restart", app.name, "--key", keys["admin"]).stdout
            == f"{app.name}\n"
        )
    assert app.events() == ["serve 1"] * 2
