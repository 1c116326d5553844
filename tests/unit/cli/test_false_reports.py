"""Commands don't report success while the fact that they claim is false."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed, NoController, NodeUnavailable
from funker.cli import session
from funker.cli.commands.jobs import group
from funker.cli.views import preview_rows
from funker.cli.views.function_status import LiveStatus
from funker.deploy.canary_watch import _progress_line
from funker.deploy.deployer import Deployer
from funker.deploy.replacement import StartedCanary
from funker.names.canaries import canary_of
from funker.protocol.conditions import Condition
from funker.protocol.key_permissions import JOBS, Key
from funker.protocol.status import FunctionStatus
from funker.spec.canary import as_canary
from tests.journeys.drained_commands import REFUSING, WARNING, WORKING
from tests.unit.cli.fake_backend import ID, EmptyJobService

SERVING = {"wanted": 1, "running": 1, "free": 1}
ASLEEP = {"wanted": 0, "running": 0, "scaling": {"min": 0}}
#: Commands that don't open the selected backend.
_WITHOUT_BACKEND = ("new", "config", "import", "dev", "run")
COMMAND_LINES = {
    command: line
    for command, line in {**WORKING, **WARNING, **REFUSING}.items()
    if command not in _WITHOUT_BACKEND
} | {"init": "init echo", "rm": "rm -y echo", "down": "down -y"}


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """The working directory, with the function `echo`."""
    monkeypatch.chdir(tmp_path)
    Path("echo").mkdir()
    Path("echo/handler.py").write_text("def handle(): ...\n")
    Path("stack.yml").write_text("services: {}\n")


@pytest.mark.parametrize(
    ("error", "code"), [(KeyboardInterrupt, 130), (BrokenPipeError(32, ""), 125)]
)
@pytest.mark.parametrize("command", COMMAND_LINES)
@pytest.mark.usefixtures("directory")
def test_an_interrupt_or_a_broken_connection_is_no_success(
    run_cli, monkeypatch, command, error, code
):
    def fail(*_, **__):
        raise error

    monkeypatch.setattr(session, "open_backend", fail)
    for stream in ("stdout", "stderr"):  # restores them: typer wraps them after a broken pipe
        monkeypatch.setattr(sys, stream, getattr(sys, stream))
    assert run_cli("--backend", "local", *COMMAND_LINES[command].split())[:2] == (code, "")


@pytest.mark.parametrize(
    ("function", "fields", "has_job_service", "expected"),
    [
        (SERVING, {}, True, "ok"),
        (SERVING, {}, False, "unknown: the job service isn't responding"),
        (SERVING, {"snapshot_age_s": 31.0}, True, "unknown: the reconciler isn't responding"),
        (SERVING, {"release": ""}, True, "unknown: the controller has another release"),
        (ASLEEP, {}, True, "Asleep. The next call wakes it"),
        (ASLEEP, {"snapshot_age_s": 31.0}, True, "unknown: the reconciler isn't responding"),
    ],
)
def test_a_status_is_unknown_while_a_component_does_not_report(
    run_cli, set_status, monkeypatch, function, fields, has_job_service, expected
):
    monkeypatch.setattr(EmptyJobService, "status", {JOBS: {"free": 1}} if has_job_service else {})
    set_status({"add": function}, **fields)
    assert run_cli("ls")[1].splitlines()[1].endswith(f"   {expected}")
    is_unknown = expected.startswith("unknown")
    kinds = [each["kind"] for each in json.loads(run_cli("ls", "--json")[1])[0]["troubles"]]
    assert ("unknown" in kinds) == is_unknown
    assert (f"its status is {expected}" in run_cli("inspect", "add")[2]) == is_unknown


def test_the_status_is_unknown_on_a_drained_node(run_cli, set_status):
    set_status(NodeUnavailable("node1", "drained", managers=[]))
    assert "   unknown: no live status   " in run_cli("ls")[1]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, "ok"),
        (
            {"conditions": [Condition("bad", "unreachable", "unreachable: no router")]},
            "unreachable: no router",
        ),
        ({"conditions": [Condition("note", "errors", "2 of 2 failed")]}, ": 2 of 2 failed"),
        ({"conditions": [Condition("note", "stopped", "Stopped")]}, ": Stopped"),
        ({"conditions": [Condition("note", "starting", "Starting")]}, ": Starting"),
        ({"conditions": [Condition("note", "unknown", "unknown")]}, ": unknown"),
    ],
)
@pytest.mark.usefixtures("directory")
def test_a_preview_is_ok_only_if_its_functions_are(run_cli, fake_backend, fields, expected):
    Path("funker.yaml").write_text("name: shop\nfunctions: {pay: {source: echo}}")
    name = run_cli("deploy", "--environment", "preview/7")[1].strip()
    (row,) = preview_rows.rows([LiveStatus(fake_backend.find(name), **fields)], now=0.0)
    assert row["status"].partition(";")[0].removeprefix(name) == expected


@pytest.mark.parametrize(("version", "is_shown"), [(None, True), (3, True), (4, False)])
def test_the_counts_of_a_promoted_version_are_not_shown_as_the_old_one_s(version, is_shown):
    line = _progress_line("pay", StartedCanary("id", 3), {"pay": FunctionStatus(version=version)})
    assert ("current version 0 calls" in line) == is_shown


@pytest.mark.usefixtures("directory", "running_backend")
def test_a_promoted_canary_does_not_hide_the_failure_of_another_function(run_cli, monkeypatch):
    apply = Deployer.apply

    def start_canary_or_fail(deployer, plan):
        if plan.name == "ship":
            raise DeployFailed("ship exits before it is ready")
        deployer.canaries[plan.name] = StartedCanary("id", 1)
        return apply(deployer, plan)

    monkeypatch.setattr(Deployer, "apply", start_canary_or_fail)
    monkeypatch.setattr("funker.deploy.apply.watch_canaries", lambda *_: ())
    Path("funker.yaml").write_text("functions: {pay: {source: echo}, ship: {source: echo}}")
    assert run_cli("deploy", "--canary", "50%")[0] == 1


@pytest.mark.parametrize(
    ("error", "has_controller", "code"),
    [
        (NoController("no router responds"), True, 125),
        (NodeUnavailable("node1", "drained", managers=[]), True, 0),
        (NoController("no controller is up"), False, 0),
    ],
)
def test_keys_rm_says_if_a_router_may_still_accept_the_key(
    run_cli, fake_backend, set_status, monkeypatch, error, has_controller, code
):
    fake_backend.add_key(Key("shop", "public", call=("add",)))
    set_status(error)
    monkeypatch.setattr(fake_backend, "has_controller", lambda: has_controller)
    exit_code, _, err = run_cli("keys", "rm", "shop")
    assert (exit_code, "may still accept" in err) == (code, has_controller)
    assert fake_backend.keys() == []


@pytest.mark.usefixtures("directory", "fake_backend")
def test_a_dry_run_shows_that_a_deploy_would_unpin_a_function(run_cli):
    assert [run_cli("deploy", "echo", *words)[0] for words in (["--reset"], ["--dry-run"])] == [
        0,
        0,
    ]
    run_cli("scale", "echo=0")
    assert run_cli("deploy", "echo", "--dry-run")[:2] == (3, "~ echo\n    pinned: true → false\n")


def test_scaling_to_zero_says_that_the_canary_still_serves(run_cli, fake_backend):
    fake_backend.deploy(as_canary(fake_backend.specs["add"], 0.5))
    assert f"{canary_of('add')} still gets calls" in run_cli("scale", "add=0")[2]


def test_cancel_says_that_a_job_has_not_stopped_in_time(run_cli, monkeypatch):
    monkeypatch.setattr(group, "send_request", lambda *_: {"state": "running"})
    _, out, err = run_cli("jobs", "cancel", ID)
    assert (out, "the job hasn't stopped yet" in err) == ("running\n", True)


def test_keys_ls_does_not_show_an_expired_key_as_valid(run_cli, fake_backend):
    fake_backend.add_key(Key("shop", "public", call=("add",), expires=1.0))
    assert run_cli("keys", "ls")[1].splitlines()[1].endswith("expired")


@pytest.mark.usefixtures("directory")
def test_config_and_init_fail_without_a_result(run_cli, fake_backend):
    Path("empty").mkdir()
    fake_backend.specs.clear()
    assert run_cli("init", "empty")[:2] == (2, "")
    Path("funker.yaml").write_text("functions: {pay: {source: echo, timeout: soon}}")
    assert run_cli("config")[:2] == (2, "")
