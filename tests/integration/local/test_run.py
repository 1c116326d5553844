"""`funker run` runs a function while the command runs."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from funker.backends.local import agent_api
from funker.backends.local.state import StateDirectory
from tests.integration.local.test_requirements import BUILD, PROJECT
from tests.ports import free_port
from tests.waiting import until

ADD = """
    import sys

    def handle(x, y=1):
        print("adding", x)
        print("aside", file=sys.stderr)
        return x + y
"""

_CALL = (str(Path(sys.executable).with_name("funker")), "call", "slow")

SLOW = """
    import pathlib, time

    def handle(began):
        pathlib.Path(began).touch()
        while pathlib.Path(began).exists():
            time.sleep(0.02)
        return "done"
"""


def _start_slow_run(command) -> tuple[subprocess.Popen[str], Path]:
    """Start `funker run` with a slow function. Also return the file that a call creates, and
    whose removal ends the call."""
    process = command.start("run", "-r", command.write(SLOW, "slow"))
    return process, command.directory / "began"


def test_one_call_is_made_and_only_its_result_goes_to_stdout(command):
    done = command.run("run", command.write(ADD), "--call", '{"x": 1, "y": 2}')

    assert (done.code, done.stdout) == (0, "3\n")
    assert "adding 1\n" in done.stderr
    assert "aside\n" in done.stderr
    assert command.is_clean()


def test_a_call_that_fails_has_the_exit_code_of_a_call(command):
    source = command.write("def handle(x): raise ValueError(x)")

    done = command.run("run", source, "--call", '{"x": "no"}')

    assert (done.code, done.stdout) == (1, "")
    assert "error: function_error: ValueError: no\n" in done.stderr
    assert command.is_clean()


def test_the_output_of_the_function_is_printed_without_its_passwords(command):
    source = command.write("import os\ndef handle(): print('uses', os.environ['DB'])")

    done = command.run("run", source, "--env", "DB=pg://me:zq7marker@db", "--call", "{}")

    assert "uses pg://me:(hidden)@db\n" in done.stderr
    assert "zq7marker" not in done.stdout + done.stderr


def test_a_file_alone_is_a_function(command):
    file = command.write("def handle(word): return word.upper()", file="shout.py") / "shout.py"

    done = command.run("run", file, "--call", '{"word": "hey"}')

    assert (done.code, done.stdout) == (0, "HEY"), done.stderr


def test_a_program_alone_is_a_function(command):
    program = command.directory / "count.sh"
    program.write_text("#!/bin/sh\necho counting >&2\nexec wc -c\n")
    program.chmod(0o755)

    done = command.run("run", program, "--call", "four")

    assert (done.code, done.stdout.strip()) == (0, "4"), done.stderr
    assert "counting\n" in done.stderr


def test_a_command_is_run_in_the_source_directory(command):
    source = command.write("print(open(0).read()[::-1])", file="turn.py")

    words = ["--call", "abc", "--command", "python3 turn.py"]
    done = command.run("run", source, *words)

    assert (done.code, done.stdout.strip()) == (0, "cba"), done.stderr


def test_a_directory_of_a_repository_runs_at_a_ref_with_its_requirements(command):
    repository = command.directory / "repository"
    package = repository / "jobs" / "greet" / "greeting"
    package.mkdir(parents=True)
    (package / "pyproject.toml").write_text(PROJECT)
    (package / "backend.py").write_text(BUILD)
    (package / "greeting.py").write_text("def of(name): return 'Hello ' + name\n")
    (package.parent / "requirements.txt").write_text("./greeting\n")
    handler = package.parent / "handler.py"

    def git(*words: str) -> None:
        identity = ("-c", "user.name=a", "-c", "user.email=a@example.org")
        subprocess.run(
            ["git", *identity, *words], cwd=repository, env=command.environ, check=True,
            capture_output=True,
        )  # fmt: skip

    git("init", "--initial-branch", "main")
    handler.write_text("import greeting\ndef handle(name): return greeting.of(name)\n")
    git("add", ".")
    git("commit", "-m", "one")
    git("tag", "v1")
    handler.write_text("def handle(name): return 'newer'\n")
    git("commit", "-a", "-m", "two")

    done = command.run("run", f"file://{repository}//jobs/greet@v1", "--call", '{"name": "Ada"}')

    assert (done.code, done.stdout) == (0, "Hello Ada"), done.stderr
    assert command.is_clean()


def test_without_restart_run_serves_one_call_and_ends(command):
    process = command.start("run", command.write(ADD))

    called = command.call("add", "x=1", "y=2")

    assert (called.code, called.stdout) == (0, "3\n"), called.stderr
    assert command.wait_for_exit(process) == 0
    assert command.stdout == "adding 1\n"  # separate streams, like `docker run`
    assert "aside\n" in command.stderr


def test_without_restart_run_exits_with_the_exit_code_of_the_call(command):
    process = command.start("run", command.write("def handle(): raise ValueError('no')", "fail"))

    assert command.call("fail").code == 1
    assert command.wait_for_exit(process) == 1
    assert "of fail: function_error on fail.1" in command.stderr


def test_a_call_that_reached_no_replica_doesnt_count_as_the_one_call(command):
    process = command.start("run", command.write(ADD))

    assert command.call("other").code == 127
    assert process.poll() is None
    assert command.call("add", "x=1").stdout == "2\n"
    assert command.wait_for_exit(process) == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_with_restart_run_serves_calls_until_it_is_stopped(command, number):
    process = command.start("run", "--restart", command.write(ADD), "-n", "plus", "-e", "A=1")

    assert [command.call("plus", f"x={x}").stdout for x in (1, 2, 3)] == ["2\n", "3\n", "4\n"]
    process.send_signal(number)

    assert command.wait_for_exit(process) == 130
    assert command.stdout == "adding 1\nadding 2\nadding 3\n"
    assert "Traceback" not in command.stderr


@pytest.mark.parametrize(
    ("first", "second"), [(signal.SIGTERM, signal.SIGHUP), (signal.SIGINT, signal.SIGTERM)]
)
def test_a_running_call_finishes_even_when_run_is_stopped_twice(command, first, second):
    process, began = _start_slow_run(command)
    directory = next((command.directory / "tmp").iterdir())
    with subprocess.Popen(
        [*_CALL, f"began={began}"],
        env={**command.environ, "FUNKER_STATE_DIR": str(directory)},
        stdout=subprocess.PIPE,
        text=True,
    ) as caller:
        until(began.exists, within=30)
        process.send_signal(first)
        command.wait_for_stderr("Press Ctrl-C again to kill them")
        process.send_signal(second)
        with pytest.raises(subprocess.TimeoutExpired):
            caller.wait(4)  # seconds; a second Ctrl-C kills the call after two
        began.unlink()

        assert caller.communicate(timeout=30)[0] == "done"
    assert command.wait_for_exit(process) == 130


def test_a_second_ctrl_c_doesnt_wait_for_the_call(command):
    process, began = _start_slow_run(command)
    directory = next((command.directory / "tmp").iterdir())
    with subprocess.Popen(
        [*_CALL, f"began={began}"],
        env={**command.environ, "FUNKER_STATE_DIR": str(directory)},
        stderr=subprocess.DEVNULL,
    ) as caller:
        until(began.exists, within=30)
        process.send_signal(signal.SIGINT)
        command.wait_for_stderr("Press Ctrl-C again to kill them")
        process.send_signal(signal.SIGINT)

        assert process.wait(30) == 130
        caller.terminate()
    assert command.wait_for_exit(process) == 130


def test_nothing_remains_after_a_kill(command):
    process = command.start("run", "-r", command.write(ADD))
    assert command.call("add", "x=1").code == 0

    process.kill()
    process.wait()

    until(command.is_clean)


def test_run_reports_that_its_controller_has_ended(command):
    process = command.start("run", command.write(ADD))
    (agent,) = (
        pid
        for pid in command.processes()
        if b"funker.backends.local.agent" in Path(f"/proc/{pid}/cmdline").read_bytes()
    )

    os.kill(agent, signal.SIGKILL)

    assert command.wait_for_exit(process) == 125
    assert "error: no local controller is up" in command.stderr


def test_run_doesnt_use_the_controller_in_the_background(command):
    assert command.run("up", "--backend", "local").code == 0
    try:
        done = command.run("run", command.write(ADD), "--call", '{"x": 1}')
        listed = command.run("ls", "-o", "name")
    finally:
        assert command.run("down", "-y", "--backend", "local").code == 0

    assert done.stdout == "2\n", done.stderr
    assert (listed.code, listed.stdout) == (0, "")


def test_a_source_that_cant_run_is_one_error_and_leaves_nothing(command):
    done = command.run("run", command.write("def handle(:"), "--call", "1")

    assert (done.code, done.stdout) == (2, "")
    assert f"error: {command.directory}/add/handler.py:1:12: invalid syntax" in done.stderr
    assert command.is_clean()


def test_the_call_and_restart_options_exclude_each_other(command):
    done = command.run("run", "-r", command.write(ADD), "--call", "1")

    assert done.code == 2
    assert done.stderr.startswith("error: --call and -r exclude each other\n")


def test_invite_distinguishes_a_missing_controller_from_a_missing_gateway(command):
    server = f"sh -c 'exec {sys.executable} -m http.server -b 127.0.0.1 $PORT'"
    assert command.run("up", "--backend", "local", "--http", "off").code == 0
    try:
        source = command.write("", "wiki")
        assert command.run("deploy", source, "--port", "8000", "--command", server).code == 0
        without_gateway = command.run("invite", "ada", "--call", "wiki")
        assert command.run("up", "--backend", "local", "--http", str(free_port())).code == 0
        # As in a restart, before `up` has told the new agent to listen.
        agent_api.send_request(StateDirectory.of(command.environ), "http", address="")
        while_starting = command.run("invite", "ada", "--call", "wiki")
    finally:
        assert command.run("down", "--backend", "local", "-y").code == 0
    without_controller = command.run("invite", "ada", "--call", "wiki", FUNKER_BACKEND="local")

    assert (without_gateway.code, without_controller.code) == (2, 125)
    assert (while_starting.code, "isn't listening" in while_starting.stderr) == (125, True)
    assert "wiki has no address" in without_gateway.stderr
    assert "no local controller is up" in without_controller.stderr
