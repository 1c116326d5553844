"""Commands don't report success while the fact that they claim is false."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPConnection

import pytest

from funker.backends import propagation
from funker.backends.local import agent_api
from funker.backends.local.install import stalled_processes
from funker.cli import main
from funker.cli.commands.scaling import wake
from funker.cli.views import function_status
from funker.deploy import deployed_environment
from funker.telemetry import controller_conditions
from tests.command_line import FUNKER, Finished
from tests.integration.local.conftest import Machine
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

ADD = "def handle(x=1, y=2): return x + y"
RESPONDS = "import funker\ndef handle(status): return funker.Response('body', status=status)"
#: Fails to load while the file exists.
NEEDS_REPAIR = "import os\nassert not os.path.exists(%r)\ndef handle(): return 1"


@pytest.fixture
def machine(shared_machine: Machine) -> Machine:
    """All tests share one controller."""
    return shared_machine


@pytest.fixture
def funker(machine: Machine, monkeypatch, capsys):
    """Runs a command in this process, where it notices a stalled component sooner."""
    monkeypatch.setenv("FUNKER_STATE_DIR", str(machine.root))
    monkeypatch.setenv("FUNKER_BACKEND", "local")
    monkeypatch.setattr(function_status, "_JOB_SERVICE_TIMEOUT_S", 2.0)
    monkeypatch.setattr(deployed_environment, "_JOBS_TIMEOUT_S", 1.0)
    monkeypatch.setattr(stalled_processes, "_ROUTER_TIMEOUT_S", 0.0)

    def run(*words) -> Finished:
        capsys.readouterr()
        code = main.run([*map(str, words)])
        out, err = capsys.readouterr()
        return Finished(code, out, err, out.encode())

    return run


@contextlib.contextmanager
def stalled(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def stalled_agent(machine: Machine) -> Iterator[None]:
    with stalled(machine.controller()["agent"]), pytest.MonkeyPatch.context() as patch:
        patch.setattr(agent_api, "_REQUEST_TIMEOUT_S", 0.2)
        yield


def status_of(funker, name: str = "add") -> str:
    """Return the STATUS column of `funker ls`."""
    (row,) = (row for row in funker("ls", "-o", "wide").stdout.splitlines() if row.startswith(name))
    return row.rpartition("   ")[2]


def without_reader(machine: Machine, *words: str) -> int:
    """Run a command like `funker … 2>&1 | true`, and return its exit code."""
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        streams = {"stdin": subprocess.DEVNULL, "stdout": pipe, "stderr": pipe}
        command = [FUNKER, *words]
        return subprocess.call(command, env=machine.environ, timeout=WAIT_TIMEOUT_S, **streams)


# The output is cut off


@pytest.mark.smoke
def test_a_command_finishes_its_work_if_nobody_reads_its_output(machine, funker):
    for name in ("first", "second"):
        assert funker("keys", "create", name, "--call", "add").code == 0
    assert without_reader(machine, "keys", "rm", "first", "second") == 0
    assert not {"first", "second"} & {*funker("keys", "ls", "-o", "name").stdout.split()}


def test_the_exit_code_is_true_if_nobody_reads_the_output(machine):
    source = str(machine.write(ADD))
    assert without_reader(machine, "deploy", source, "--dry-run") == 3
    assert without_reader(machine, "deploy", source) == 0
    assert machine.call() == 3
    machine.write("raise OSError")
    assert without_reader(machine, "deploy", source) == 1


def test_endless_output_ends_with_its_reader(machine):
    code = "print('loaded')\ndef handle():\n    while True: yield 'line'"
    machine.deploy(code, isolation="none")
    assert without_reader(machine, "logs", "-f", "add") == 0
    assert without_reader(machine, "call", "--stream", "add") == 0
    assert without_reader(machine, "--help") == 0


# The agent is stalled, while the router and the replicas serve


def test_no_command_takes_a_stalled_controller_for_a_stopped_one(machine, funker):
    machine.deploy(ADD, isolation="none")
    assert funker("keys", "create", "leaked", "--call", "add").code == 0
    commands = [
        *("ls", "inspect add", "nodes", "calls", "call add", "submit add", "publish ordered"),
        *("jobs ls", "jobs run add", "scale add=2", "wake add", "restart add", "rollback add"),
        *("rebuild add", "rebuild --outdated", "open --no-browser", "mcp add", "keys shared"),
        *("keys create new --call add", "keys rotate add", "rm -y add", "keys rm leaked"),
    ]
    with stalled_agent(machine):
        results = {command: funker(*command.split()) for command in commands}
    for command, result in results.items():
        assert (result.code, result.stdout) == (125, ""), command
        assert "isn't responding" in result.stderr, command
    assert "the router may still accept it" in results["keys rm leaked"].stderr
    assert machine.call() == 3


# Another process of the controller is stalled


def test_ls_says_unknown_while_the_job_service_is_stalled(machine, funker):
    machine.deploy(ADD, isolation="none")
    until(lambda: status_of(funker) == "ok", "the status")
    with stalled(machine.controller()["jobs"]):
        assert status_of(funker) == "unknown: the job service isn't responding"
        assert "earlier calls are missing" in funker("calls").stderr


def test_a_stalled_reconciler_is_reported_by_the_commands_that_depend_on_it(
    machine, funker, monkeypatch
):
    monkeypatch.setattr(propagation, "CATALOGUE_OVERDUE_S", 1.0)
    monkeypatch.setattr(propagation, "VERSION_TIMEOUT_S", 1.0)
    monkeypatch.setattr(wake, "_USUAL_CONFIRMATION_S", 0.1)
    old = (machine.write(ADD, "old"), "--isolation", "none", "--min", "1")
    assert funker("deploy", *old).code == 0
    with stalled(machine.controller()["reconciler"]):
        created = funker("deploy", machine.write(ADD)).stderr
        assert "so add can't be called yet" in created
        assert "Call it" not in created
        assert status_of(funker) == "unknown: the router doesn't know it yet"
        machine.write(f"{ADD} + 1", "old")
        for outcome in ("updated", "unchanged"):
            deployed = funker("deploy", *old, "--schedule", "@daily").stderr
            assert f"old {outcome}" in deployed
            assert "the old settings of old" in deployed
            assert "Next runs" not in deployed
        assert "the old settings of old" in funker("rollback", "old").stderr
        assert "autoscaling may not work" in funker("scale", "old=auto").stderr
        woken = funker("wake", "old", "--timeout", "1s").stderr
        assert "waiting for old: the reconciler hasn't confirmed the hold" in woken
        project = machine.sources / "funker.yaml"
        project.write_text("functions: {tick: {source: add, triggers: {schedule: '@daily'}}}")
        deployed = funker("deploy", "-f", project).stderr
        assert "so tick can't be called yet" in deployed
        assert "Next runs" not in deployed
        project.unlink()
        assert "hasn't confirmed the removal of old" in funker("rm", "-y", "old").stderr


def test_rm_says_that_it_could_not_cancel_the_jobs_of_a_preview(machine, funker):
    machine.write(ADD)
    project = machine.sources / "shop"
    project.mkdir()
    (project / "funker.yaml").write_text("name: shop\nfunctions: {add: {source: ../add}}")
    preview = ("-f", project / "funker.yaml", "--environment", "preview/7")
    assert funker("deploy", *preview).code == 0
    with stalled(machine.controller()["jobs"]):
        assert "the waiting jobs aren't cancelled" in funker("rm", "-y", *preview).stderr


# The function is odd


def test_a_function_whose_only_replica_is_stalled_is_not_ok(machine, funker):
    machine.deploy(ADD, isolation="none")
    until(lambda: status_of(funker) == "ok", "the status")
    with stalled(machine.replicas()[0]["pid"]):
        until(lambda: status_of(funker) == "No replica is ready", "the status")
    until(lambda: status_of(funker) == "ok", "the recovery")


@pytest.mark.parametrize(
    ("words", "stdout", "warning"),
    [
        ("{job}", "cancelled\n", "the handler may have kept running"),
        ("-y --function add", "1\n", "1 of the cancelled jobs may still run"),
    ],
)
def test_cancel_warns_if_a_stalled_replica_may_still_run_the_job(
    machine, funker, tmp_path, words, stdout, warning
):
    machine.deploy("import os, time\ndef handle(path): os.mkdir(path); time.sleep(60)")

    def start_job(path):
        job = funker("submit", "add", f"path={path}").stdout.strip()
        until(path.exists, "the handler's start")
        return words.format(job=job).split()

    confirmed = funker("jobs", "cancel", *start_job(tmp_path / "first"))
    assert (confirmed.stdout, "warning" in confirmed.stderr) == (stdout, False)
    selection = start_job(tmp_path / "second")
    with stalled(machine.replicas()[0]["pid"]):
        unconfirmed = funker("jobs", "cancel", *selection)
    assert (unconfirmed.code, unconfirmed.stdout) == (0, stdout)
    assert warning in unconfirmed.stderr


def test_a_deploy_is_not_unchanged_and_successful_while_the_function_fails(machine, funker):
    source = machine.write("raise OSError")
    assert [funker("deploy", source).code for _ in range(2)] == [1, 1]
    assert status_of(funker).startswith("Can't start")


def test_scale_reports_the_replicas_that_it_was_asked_for(machine, funker):
    broken = machine.sources / "add" / "broken"
    machine.deploy(NEEDS_REPAIR % str(broken), isolation="none")
    broken.touch()
    assert funker("scale", "add=2").code == 1
    assert funker("scale", "add=0").code == 0
    assert {replica["state"] for replica in machine.replicas()} <= {"stopping"}
    broken.unlink()
    assert funker("scale", "add=1").code == 0
    assert machine.call() == 1


def test_a_response_with_an_error_status_is_no_success(machine, funker):
    machine.deploy(RESPONDS, isolation="none")
    for options in ((), ("--stream",)):
        failed = funker("call", "add", "status=503", *options)
        assert (failed.code, failed.stdout.strip()) == (1, "body")
        assert "server_error: add responded with status 503" in failed.stderr
    repeated = funker("call", "add", "status=500", "--repeat", "3", "--json")
    assert (repeated.code, repeated.json["errors"]) == (1, {"server_error": 3})
    refused = funker("call", "add", "status=404")
    error, replica = refused.stderr.splitlines()
    assert (refused.code, error) == (1, "error: client_error: add responded with status 404")
    assert replica.startswith("  replica: add.")
    assert funker("run", machine.sources / "add", "--call", '{"status": 500}').code == 1


def test_a_job_that_responded_with_an_error_status_says_so(machine, funker):
    machine.deploy(RESPONDS, isolation="none")
    job = funker("submit", "add", "status=500").stdout.strip()
    result = funker("jobs", "result", job)
    assert (result.code, "add responded with status 500" in result.stderr) == (1, True)
    assert "responded with status 500" in funker("jobs", "ls", "add", "--state", "dead").stdout
    assert funker("jobs", "inspect", job).json["error"] == "server_error: responded with status 500"
    assert funker("replay", job).code == 1


def test_a_smoke_test_fails_for_an_error_status(machine, funker):
    deployed = funker("deploy", machine.write(RESPONDS), "--check", "status=500")
    assert deployed.code == 1
    assert "the check `status=500` got status 500" in deployed.stderr
    assert not machine.backend.functions()
    refused = funker("deploy", machine.write(RESPONDS), "--check", "status=404")
    assert refused.code == 1
    assert "add: the check `status=404` got status 404" in refused.stderr


def test_a_signal_with_a_typo_in_its_name_or_value_says_so(machine, funker):
    source = "import funker\ndef handle(): return funker.wait_for('approved', within='1h')\n"
    machine.deploy(source, isolation="process")
    job = funker("submit", "add").stdout.strip()
    until(lambda: "waiting" in funker("jobs", "steps", job).stdout)
    misnamed = funker("jobs", "signal", job, "approve", "true").stderr
    assert "the job is waiting for 'approved', not for 'approve'\nSent" in misnamed
    misspelled = funker("jobs", "signal", job, "approved", "False")
    assert (misspelled.code, 'gets the string "False"' in misspelled.stderr) == (2, True)
    assert "Sent" in funker("jobs", "signal", job, "approved", "false").stderr


def test_the_commands_for_jobs_say_that_they_have_done_nothing(machine, funker):
    machine.deploy(ADD, isolation="none")
    done = funker("submit", "add").stdout.strip()
    assert funker("jobs", "result", done).code == 0
    cancelled = funker("jobs", "cancel", done)
    assert cancelled.stdout == "done\n"
    assert "the job wasn't cancelled" in cancelled.stderr
    assert funker("jobs", "signal", done, "approved").code == 2
    waiting = funker("submit", "add", "--delay", "1h").stdout.strip()
    for command in ("retry", "rm"):
        unchanged = funker("jobs", command, waiting)
        assert unchanged.stdout == "0\n"
        assert "jobs that are waiting or running stay" in unchanged.stderr
    assert funker("jobs", "result", waiting, "--timeout", "0.1").code == 124
    assert funker("jobs", "transfer", waiting, "--to", "nobody").code == 2
    assert funker("jobs", "cancel", waiting).stderr == f"Cancelled the job {waiting} of add.\n"
    assert "no function subscribes" in funker("publish", "ordered").stderr
    assert funker("jobs", "result", waiting).code != 0


# These tests replace processes of the shared controller, so they come last


@pytest.mark.parametrize("process", ["router", "reconciler", "jobs"])
def test_up_restarts_a_stalled_process(machine, funker, monkeypatch, process):
    monkeypatch.setattr(controller_conditions, "DOWN_THRESHOLD_S", 6.0)
    pid = machine.controller()[process]
    with stalled(pid):
        step = f"restart the process {process}"
        until(lambda: step in funker("up", "--dry-run").stdout, "the diagnosis")
        assert f"restarted the process {process}" in funker("up").stdout
        assert machine.controller()[process] not in (pid, None)
    assert funker("jobs", "ls").code == 0


def test_an_app_that_only_responds_with_404_is_not_ok(machine, funker):
    source = machine.write("", "site")
    server = f"sh -c 'exec {sys.executable} -m http.server -b 127.0.0.1 $PORT'"
    assert funker("deploy", source, "--port", "8000", "--command", server, "--public").code == 0
    port = free_port()
    assert funker("up", "--http", port).code == 0
    for _ in range(3):
        with contextlib.closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("GET", "/function/site/missing")
            assert connection.getresponse().status == 404
    until(lambda: status_of(funker, "site") == "All 3 requests got a status of 4xx", "the status")


def test_up_restarts_a_stalled_agent(machine, funker, monkeypatch):
    machine.deploy(ADD, isolation="none")
    monkeypatch.setattr(agent_api, "_REQUEST_TIMEOUT_S", 2.0)
    with stalled(machine.controller()["agent"]):
        assert "which wasn't responding" in funker("up").stdout
    assert machine.call() == 3


def test_down_stops_a_stalled_agent(machine, funker):
    with stalled_agent(machine):
        assert "which wasn't responding" in funker("down", "-y").stdout
    assert machine.is_clean()


def test_scale_says_that_no_replica_runs_without_a_controller(machine, funker):
    machine.deploy(ADD)
    machine.down()
    assert "add has no replicas until `funker up`" in funker("scale", "add=2").stderr


def test_keys_init_says_that_the_keys_exist_only_if_they_do(funker, monkeypatch, tmp_path):
    monkeypatch.setenv("FUNKER_STATE_DIR", str(tmp_path))
    assert funker("keys", "init").stdout.startswith("created the controller's keys")
    assert (tmp_path / "router-key").exists()
    assert funker("keys", "init").stdout.startswith("The keys exist")
