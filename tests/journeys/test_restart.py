"""`funker restart`: a rolling restart that fails closed."""

from __future__ import annotations

import pytest

from funker.backends.local.backend import Local
from tests.journeys.mirror import Mirror, visitor

pytestmark = pytest.mark.release(on="swarm")


@pytest.fixture
def app(home):
    app = Mirror(home, f"app{len([*home.sources.iterdir()])}")
    yield app
    home.funker("rm", "-y", app.name)


def test_a_restart_replaces_all_replicas_or_none(home, app):
    app.deploy("--public", "--replicas", "2")
    with visitor(app):
        old = app.servers()
        (app.data / "broken").touch()
        failed = home.funker("restart", app.name)
        assert (failed.code, "this version can't start" in failed.stderr) == (1, True), failed
        assert "weren't replaced" in failed.stderr
        assert app.events() == ["serve 1"] * 2

        (app.data / "broken").unlink()
        restarted = home.funker.ok("restart", app.name, app.name)
        assert restarted.stdout == f"{app.name}\n"
        assert "restarted with 2 replicas" in restarted.stderr
        assert not app.servers() & old
    assert len(home.backend.versions(app.name)) == 1
    assert "unchanged" in app.deploy("--public", "--replicas", "2").stderr
    assert app.events() == ["serve 1"] * 5  # with the preflight


def test_a_restart_needs_replicas_and_known_names(home, app):
    app.deploy("--public")
    assert home.funker("restart", app.name, "missing").code != 0
    home.funker.ok("scale", f"{app.name}=0")
    assert "no replicas to restart" in home.funker.ok("restart", app.name).stderr
    assert app.events() == ["serve 1"]


def test_only_a_key_for_the_admin_api_may_restart(home, app):
    if not isinstance(home.backend, Local):
        pytest.skip("the swarm's router has no published port here")
    app.deploy("--public", "--update-order", "stop-first")
    keys = {}
    for name, scope in {"ci": "funker.fleet:deploy", "admin": "funker.fleet"}.items():
        keys[name] = home.sources / f"{name}.key"
        keys[name].write_text(home.funker.ok("keys", "create", name, "--call", scope).stdout)
    refused = home.funker("restart", app.name, "--key", keys["ci"])
    assert (refused.code != 0, "--call funker.fleet`" in refused.stderr) == (True, True), refused
    missing = home.funker("restart", "missing", "--key", keys["admin"])
    assert (missing.code != 0, "too old" in missing.stderr) == (True, False), missing
    assert "older" not in missing.stderr
    with visitor(app):
        assert home.funker.ok("restart", app.name, "--key", keys["admin"]).stdout == f"{app.name}\n"
    assert app.events() == ["serve 1"] * 2
