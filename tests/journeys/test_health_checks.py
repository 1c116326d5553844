"""`--health-interval`: unhealthy replicas are replaced, unless new ones would fail as well."""

from __future__ import annotations

import pytest

from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.journeys.echo_app import EchoApp, continuous_requests
from tests.waiting import until

CHECKED = ("--public", "--health-path", "/healthz", "--health-interval", "500ms")


@pytest.fixture
def app(platform):
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


@on_backends(["replicas"], [local(2, marks=[pytest.mark.smoke]), local(1), swarm(2)])
def test_an_unhealthy_replica_is_replaced_without_a_failed_request(app, replicas):
    app.deploy(*CHECKED, "--replicas", str(replicas))
    with continuous_requests(app):
        old = until(lambda: len(servers := app.servers()) == replicas and servers)
        unhealthy = old.pop()
        (app.data / f"sick-{unhealthy}").touch()
        new = until(
            lambda: (
                unhealthy not in (servers := app.servers()) and len(servers) == replicas and servers
            )
        )
    assert old < new
    assert len(app.events()) == 3  # the only replica is replaced after a preflight


def test_all_replicas_keep_serving_while_their_database_is_down(platform, app):
    app.deploy(*CHECKED, "--replicas", "2", "-e", "STOP_S=0")
    with continuous_requests(app):
        old = until(lambda: len(servers := app.servers()) == 2 and servers)
        (app.data / "database-down").touch()
        status = "Unhealthy: /healthz returns status 500"
        until(lambda: status in platform.funker.ok("ls").stdout)
        until(lambda: len(app.events()) == 3, "the preflight")
        until(lambda: app.servers() == old)
        (app.data / "database-down").unlink()
        until(lambda: "Unhealthy" not in platform.funker.ok("ls").stdout)
        until(lambda: "saved 1" in app.events(), "the end of the preflight")
        assert until(lambda: len(servers := app.servers()) == 2 and servers) == old
    assert app.events().count("serve 1") == 3


@on_both_backends
def test_a_rollback_leaves_the_replicas_alone_while_their_database_is_down(platform, app):
    options = ("--public", "--health-path", "/healthz", "-e", "STOP_S=0")
    for version in (1, 2):
        app.deploy(*options, "-e", "FUNKER_LOAD_TIMEOUT=8s", "-e", f"VERSION={version}")
    until(lambda: app.events().count("serve 2") - app.events().count("saved 2") == 1)
    with continuous_requests(app):
        old = until(lambda: len(servers := app.servers()) == 1 and servers)
        (app.data / "database-down").touch()
        assert platform.funker("rollback", app.name).code != 0
        assert app.servers() == old
    (app.data / "database-down").unlink()
    platform.funker.ok("rollback", app.name)
    assert app.servers().isdisjoint(old)


def test_an_automatic_rollback_leaves_the_replicas_alone_while_their_database_is_down(
    platform, app
):
    options = ("--public", "--health-path", "/healthz", "-e", "STOP_S=0")
    for version in (1, 2):
        app.deploy(*options, "-e", "FUNKER_LOAD_TIMEOUT=8s", "-e", f"VERSION={version}")
    with continuous_requests(app):
        old = until(lambda: len(servers := app.servers()) == 1 and servers)
        (app.data / "database-down").touch()
        platform.backend.scale(app.name, 2, wait=False)  # the second replica can't start
        (record,) = until(
            lambda: [record for record in platform.backend.rollouts(app.name) if record.outcome],
            "the end of the rollback",
            within=180,
        )
        assert record.outcome == "failed"
        assert "it can't be rolled back" in record.reason
        assert app.servers() == old
        assert app.echo()["version"] == "2"
