"""`funker up --notify` and `--heartbeat` with a real local controller."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.notifications import stored_state, urls
from funker.notifications.alerts import (
    FIRING_DELAY_S,
    RESOLVE_DELAY_S,
    Alert,
    Phase,
    Receipt,
    State,
)
from funker.notifications.messages import TEST_BODY
from funker.notifications.notifier import Notifier
from funker.protocol.conditions import Condition, ConditionKey
from funker.protocol.errors import CallError
from funker.reconciler.notifications import open_notifier
from funker.spec import Triggers
from tests.integration.local.conftest import Machine, TemporaryMachine, kill
from tests.notification_servers import SECRET, Webhook, webhook
from tests.waiting import WAIT_TIMEOUT_S, until

UP = ("up", "--backend", "local", "--http", "off")
FAILING = "def handle(): raise OSError('no room @everyone')"
NIGHTLY = {"isolation": "process", "triggers": Triggers(schedule="@daily")}


@pytest.fixture
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        yield machine


@pytest.fixture
def server() -> Iterator[Webhook]:
    with webhook() as server:
        yield server


def files_with_secret(machine: Machine) -> list[str]:
    files = [file for file in machine.root.rglob("*") if file.is_file()]
    directories = []
    for file in files:
        with contextlib.suppress(FileNotFoundError):  # the controller has renamed a temporary file
            if SECRET.encode() in file.read_bytes():
                directories.append(file.parent.name)
    return sorted(directories)


@pytest.mark.smoke
def test_up_tests_the_urls_and_keeps_them_secret(machine: Machine, server: Webhook) -> None:
    done = machine.funker.ok(*UP, "--notify", server.url, "--heartbeat", server.heartbeat_url)
    assert "sent a test message to a webhook\nsent a heartbeat\n" in done.stdout
    assert server.messages == [TEST_BODY]
    assert server.received[0].json["title"] == f"Funker on {socket.gethostname()}: test message"
    assert SECRET not in done.stdout + done.stderr
    assert files_with_secret(machine) == ["notifications"] * 2


def test_urls_persist_until_they_are_turned_off(machine: Machine, server: Webhook) -> None:
    variables = {"FUNKER_NOTIFY": f"{server.url} {server.url}2"}
    machine.funker.ok(*UP, "--heartbeat", server.heartbeat_url, env=variables)
    assert len(server.messages) == 2
    until(lambda: server.heartbeats >= 2, "the reconciler's heartbeat")
    for pid in machine.processes():
        assert SECRET.encode() not in Path(f"/proc/{pid}/environ").read_bytes()
    assert "nothing was changed" in machine.funker.ok(*UP).stdout
    assert len(server.messages) == 2
    machine.funker.ok(*UP, "--notify", "off")
    assert files_with_secret(machine) == ["notifications"]
    machine.funker.ok(*UP, "--reset")
    assert files_with_secret(machine) == []


def test_a_url_that_fails_its_test_changes_nothing(machine: Machine, server: Webhook) -> None:
    machine.funker.ok(*UP, "--notify", server.url)
    before = machine.controller(), machine.state.options.read_text()
    with webhook() as revoked:
        revoked.status = 404
        done = machine.funker(*UP, "--notify", server.url, "--notify", revoked.url)
    assert done.code == 125
    assert "notification URL 2: a webhook responded with HTTP status 404" in done.stderr
    assert SECRET not in done.stdout + done.stderr
    for words in (
        ("--notify", SECRET),
        ("--notify", ""),
        ("--notify", "off", "--notify", server.url),
        ("--heartbeat", f"ntfy://127.0.0.1/{SECRET}"),
    ):
        done = machine.funker(*UP, *words)
        assert (done.code, SECRET in done.stderr) == (2, False)
    assert (machine.controller(), machine.state.options.read_text()) == before
    assert files_with_secret(machine) == ["notifications"]


def notifier_for(machine: Machine, server: Webhook) -> Notifier | None:
    """Return the reconciler's notifier, for a test that chooses the time of each step."""
    environ = {
        "FUNKER_ROUTER": machine.state.router_endpoint,
        "FUNKER_ROUTER_KEY_FILE": str(machine.state.router_key),
    }
    for option, url in ((urls.NOTIFY, server.url), (urls.HEARTBEAT, server.heartbeat_url)):
        file = machine.sources / option.name
        file.write_bytes(urls.encode([url]))
        environ[option.file_variable] = str(file)
    return open_notifier(environ, machine.backend, lambda: "")


def test_a_restore_drops_the_alerts_about_the_old_machine(machine: Machine, tmp_path: Path) -> None:
    def alert(*key: str) -> Alert:
        problem = Condition("bad", message="", **ConditionKey(*key)._asdict())
        return Alert(problem, Phase.FIRING, 0.0, None, {"a": Receipt(0.0)})

    machine.up()
    saved = State([alert("", "disk"), alert("pay", "jobs")])
    machine.backend.save_notification_state(stored_state.encode(saved))
    machine.funker.ok("backup", "--new-key", tmp_path / "key")
    machine.funker.ok("backup", tmp_path / "all.age")
    with TemporaryMachine() as other:
        restore = ("restore", tmp_path / "all.age", "--key", tmp_path / "key")
        other.funker.ok(*restore, env={"FUNKER_BACKEND": "local"})
        (kept,) = stored_state.decode(other.backend.notification_state()).alerts
    assert kept.problem.key.kind == "jobs"


def test_a_paused_controller_sends_nothing(machine: Machine, server: Webhook) -> None:
    options = ("--notify", server.url, "--heartbeat", server.heartbeat_url)
    done = machine.funker.ok(*UP, *options, env={"FUNKER_PAUSED": "1"})
    assert "sent no test message" in done.stdout
    until(lambda: "sends no notifications" in machine.state.agent_log.read_text(), "the log line")
    assert server.received == []
    machine.funker.ok(*UP, "--resume")
    until(lambda: server.heartbeats, "the heartbeat")


def test_problems_are_reported_once_across_restarts_and_outages(
    machine: Machine, server: Webhook
) -> None:
    machine.up()
    machine.deploy(FAILING, "nightly", **NIGHTLY)
    machine.deploy(FAILING, "pay", isolation="process")
    now = time.time()

    def step(seconds: float) -> None:
        """Take a step with a new notifier, as after a restart of the reconciler."""
        nonlocal now
        now += seconds
        notifier = notifier_for(machine, server)
        assert notifier is not None
        notifier.step(now)

    job = machine.funker.ok("jobs", "run", "nightly").stdout.strip()
    machine.funker("jobs", "result", job)
    for _ in range(5):
        with pytest.raises(CallError):
            machine.call("pay")
    until(lambda: "Every call fails" in machine.funker.ok("ls").stdout, "the status")
    until(lambda: step(0) or server.heartbeats, "a complete observation")
    assert server.messages == []

    server.status = 500
    step(FIRING_DELAY_S)
    server.status = 200
    heartbeats = server.heartbeats
    step(1)
    assert (server.messages, server.heartbeats) == ([], heartbeats)
    step(60)
    (message,) = server.messages
    jobs_line, errors_line = message.splitlines()
    assert jobs_line.startswith(f"Problem: nightly: 1 failed job. Job {job}: OSError: no room")
    assert errors_line.startswith("Problem: pay: Every call fails: OSError: no room")
    assert "@" not in message
    assert server.heartbeats == heartbeats + 1

    os.kill(job_service := machine.controller()["jobs"], signal.SIGSTOP)
    try:
        for _ in range(3):
            step(RESOLVE_DELAY_S)
    finally:
        os.kill(job_service, signal.SIGCONT)
    assert not any("Resolved" in message for message in server.messages)
    assert server.heartbeats == heartbeats + 1

    machine.funker.ok("jobs", "rm", job)
    machine.deploy("def handle(): return 1", "pay", isolation="process")

    def resolutions() -> list[str]:
        step(RESOLVE_DELAY_S)
        lines = "\n".join(server.messages).splitlines()
        return sorted(line.split(": ")[1] for line in lines if line.startswith("Resolved"))

    until(lambda: {"nightly", "pay"} <= {*resolutions()}, "both resolutions")
    assert resolutions().count("nightly") == resolutions().count("pay") == 1
    assert json.loads(machine.backend.notification_state())["format"] == 1
    assert SECRET.encode() not in machine.backend.notification_state()


def test_the_reconciler_reports_a_failed_run_although_it_is_killed(
    machine: Machine, server: Webhook
) -> None:
    machine.funker.ok(*UP, "--notify", server.url, "--notify-name", "staging")
    machine.deploy(FAILING, "nightly", **NIGHTLY)
    machine.funker.ok("jobs", "run", "nightly")
    until(lambda: b"pending" in machine.backend.notification_state(), "the pending alert")
    kill(machine.controller()["reconciler"])
    until(lambda: len(server.messages) == 2, "the message", within=FIRING_DELAY_S + WAIT_TIMEOUT_S)
    assert server.messages[1].startswith("Problem: nightly: 1 failed job")
    assert [request.json["title"] for request in server.received] == [
        "Funker on staging: test message",
        "Funker problems on staging: 1 new",
    ]
    assert files_with_secret(machine) == ["notifications"]
