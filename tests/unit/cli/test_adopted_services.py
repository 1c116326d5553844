"""Commands for functions refuse an adopted service. They use the swarm backend on a fake swarm."""

import contextlib
import copy

import pytest

from funker.backends.swarm.services.adoption_records import load_ownerships
from funker.cli.session import Session
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

WIKI = {
    "Name": "shop_wiki",
    "Labels": {
        "com.docker.stack.namespace": "shop",
        "funker.enable": "true",
        "funker.scale.min": "0",
        "funker.http.host": "wiki.example.com",
        "funker.port": "8000",
    },
    "TaskTemplate": {"ContainerSpec": {"Image": "wiki"}},
    "Mode": {"Replicated": {"Replicas": 0}},
}


@pytest.fixture(autouse=True)
def swarm(monkeypatch, tmp_path):
    """A swarm with the adopted service `shop_wiki`. Checks that the test changes no service."""
    (tmp_path / "add").mkdir()
    (tmp_path / "add/handler.py").write_text("def handle(x, y):\n    return x + y\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FUNKER_BACKEND", "swarm")
    with contextlib.closing(FakeSwarm()) as swarm:
        monkeypatch.setattr(Session, "engine", lambda _: swarm.engine)
        swarm.add(copy.deepcopy(WIKI))
        yield swarm
        assert [service["Spec"] for service in swarm.services.values()] == [WIKI]
        assert swarm.changes == []


@pytest.mark.parametrize(
    ("command", "expected_code"),
    [
        ("call shop_wiki", 127),
        ("call wiki", 127),
        ("submit shop_wiki", 127),
        ("jobs run shop_wiki", 127),
        ("rm -y shop_wiki", 127),
        ("rm -y wiki", 127),
        ("rollback shop_wiki 1", 127),
        ("versions shop_wiki", 127),
        ("diff shop_wiki", 127),
        ("rebuild shop_wiki", 127),
        ("open --no-browser shop_wiki", 127),
        ("invite ada --call shop_wiki", 127),
        ("mcp shop_wiki", 127),
        ("keys rotate shop_wiki", 127),
        ("deploy ./add shop_wiki", 2),
        ("deploy --dry-run ./add shop_wiki", 2),
    ],
)
def test_commands_for_functions_refuse_an_adopted_service(run_cli, command, expected_code):
    code, _, err = run_cli(*command.split())
    assert "shop_wiki is an adopted service, and not a function" in err
    assert code == expected_code


def test_scale_to_0_stops_a_service_until_auto(run_cli, swarm):
    def is_stopped():
        return load_ownerships(swarm.engine)["service-1"].is_stopped

    code, out, err = run_cli("scale", "wiki=0")
    assert (code, out, "shop_wiki is stopped" in err, is_stopped()) == (
        0,
        "shop_wiki\n",
        True,
        True,
    )
    assert "it is stopped" in run_cli("wake", "wiki")[2]
    assert (run_cli("scale", "wiki=auto")[0], is_stopped()) == (0, False)


def test_rollback_needs_a_previous_version(run_cli):
    code, _, err = run_cli("rollback", "wiki")
    assert (code, "shop_wiki has no previous version" in err) == (125, True)


def test_ls_prints_only_names_that_rm_accepts(run_cli):
    code, out, _ = run_cli("ls", "-q")
    assert (code, out) == (0, "")
    assert "shop_wiki" in run_cli("ls")[1]


def test_wake_refuses_a_stopped_service_that_funker_does_not_scale(run_cli):
    code, _, err = run_cli("wake", "wiki")
    assert (code, "funker scale shop_wiki=1" in " ".join(err.split())) == (2, True)
