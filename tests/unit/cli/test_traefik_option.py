"""When `funker up --traefik` changes Traefik, against the in-memory backend."""

from __future__ import annotations

import io
import sys
from dataclasses import replace

import pytest

from funker.adoption.service import ServiceDescription
from funker.backends.errors import ControllerFailed, DeployFailed
from funker.cli.exit_codes import CHANGES_PENDING, OK, USAGE

LINES = (
    "--providers.http.endpoint=http://funker_gateway:8082/traefik",
    "--api=true",
    "--entrypoints.traefik.address=:8080",
)
TRAEFIK = ServiceDescription(
    name="edge_traefik",
    stack="edge",
    arguments=("--providers.swarm", "--entrypoints.web.address=:80"),
    networks=("proxy", "socket"),
)
UP = {"FUNKER_TRAEFIK": "edge_traefik", "FUNKER_PROXY_NETWORK": "proxy"}
ADD = {"arguments": LINES}


@pytest.fixture
def swarm(fake_backend):
    """A backend with one Traefik. `writes` has what `up` and `add_options` were given."""
    fake_backend.name = "swarm"
    fake_backend.traefik = TRAEFIK
    fake_backend.writes = writes = []
    fake_backend.describe_services = lambda: [fake_backend.traefik]
    fake_backend.preview_up = lambda *_, **__: []
    fake_backend.up = lambda overrides, **_: writes.append(overrides) or ["the controller is up"]
    fake_backend.add_options = lambda _, **options: writes.append(options)
    fake_backend.read_text = lambda *_: None
    return fake_backend


def test_traefik_changes_after_the_controller_and_the_lines_are_printed(run_cli, swarm):
    code, out, err = run_cli("up", "--traefik", "traefik", "--traefik", "edge_traefik", "-y")
    assert (code, swarm.writes) == (OK, [UP, ADD])
    assert out == "the controller is up\nadded options to the service edge_traefik\n"
    assert all(line in err.partition("in its stack file")[2] for line in LINES)
    assert "doesn't join socket" in err


@pytest.mark.parametrize(
    ("answer", "code", "writes"), [("y\n", OK, [UP, ADD]), ("n\n", USAGE, []), (None, USAGE, [])]
)
def test_nothing_changes_without_a_confirmation(run_cli, swarm, monkeypatch, answer, code, writes):
    monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
    for stream in (sys.stdin, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: answer is not None)
    actual_code, _, err = run_cli("up", "--traefik", "traefik")
    assert (actual_code, swarm.writes) == (code, writes)
    assert "restart edge_traefik" in err


def test_a_dry_run_names_the_restart_and_changes_nothing(run_cli, swarm):
    code, out, _ = run_cli("up", "--traefik", "traefik", "--dry-run")
    assert (code, swarm.writes) == (CHANGES_PENDING, [])
    assert out == f"add {' '.join(LINES)} to the arguments of edge_traefik, which restarts it\n"


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ((*LINES, "--providers.http.headers.Authorization=Bearer s3cret"), ""),
        (("--providers.http.endpoint=http://ada:s3cret@own",), "another HTTP provider"),
        (("--configFile=/traefik.yml",), "    endpoint: http://funker_gateway:8082/traefik\n"),
    ],
)
def test_a_traefik_that_is_not_changed_needs_no_confirmation(run_cli, swarm, arguments, text):
    swarm.traefik = replace(TRAEFIK, arguments=(*TRAEFIK.arguments, *arguments))
    code, out, err = run_cli("up", "--traefik", "traefik")
    assert (code, swarm.writes) == (OK, [UP])
    assert text in err
    assert "s3cret" not in out + err


def test_an_unknown_service_is_refused_before_any_change(run_cli, swarm):
    code, _, err = run_cli("up", "--traefik", "traefik", "--traefik", "other", "-y")
    assert (code, swarm.writes) == (125, [])
    assert "no service other\nhint: The swarm's Traefik services are: edge_traefik." in err


def fail_with(error):
    def fail(*_, **__):
        raise error

    return fail


def test_traefik_stays_as_it_is_if_the_controller_fails(run_cli, swarm):
    swarm.up = fail_with(ControllerFailed("no router"))
    assert (run_cli("up", "--traefik", "traefik", "-y")[0], swarm.writes) == (125, [])


def test_traefik_stays_as_it_is_if_it_has_changed_since_the_confirmation(run_cli, swarm):
    def up_while_a_port_is_published(*_, **__):
        swarm.traefik = replace(TRAEFIK, published_ports=(8080,))
        return []

    swarm.up = up_while_a_port_is_published
    assert (run_cli("up", "--traefik", "traefik", "-y")[0], swarm.writes) == (1, [])


def test_a_failed_restart_still_reports_the_controller_s_changes(run_cli, swarm):
    swarm.add_options = fail_with(DeployFailed("edge_traefik didn't start"))
    code, out, err = run_cli("up", "--traefik", "traefik", "-y")
    assert (code, out) == (1, "the controller is up\n")
    assert "stack file" not in err
