"""The command line with a local controller, for a user without privileges and without Docker."""

from __future__ import annotations

import json
import os
import pty
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from funker.backends.local.process import remove_tree
from tests.command_line import FUNKER, Finished, Funker

ROOT = Path(__file__).resolve().parents[3]
ADD = ROOT / "examples" / "add"
#: Seconds for one command.
STEP_TIMEOUT_S = 60.0

HANDLER = """
import time


def handle(act, **given):
    print("this is", act, flush=True)
    match act:
        case "raise":
            raise ValueError("too big")
        case "sleep":
            time.sleep(60)
        case "bytes":
            return bytes(range(256))
"""


class User:
    """A user with a new home directory, no privileges, and only Python on the PATH."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.state = home / "state" / "funker"
        self.env = {
            "HOME": str(home),
            "FUNKER_HTTP": "off",
            "PATH": str(FUNKER.parent),
            "PYTHONPATH": os.pathsep.join([str(ROOT), str(ROOT / "runtime" / "python")]),
            "XDG_STATE_HOME": str(home / "state"),
            "XDG_CACHE_HOME": str(home / "cache"),
        }
        # Drop root's privileges, but stay root: another user may be unable to read the interpreter.
        strip = (
            shutil.which("setpriv") or "setpriv",
            "--bounding-set=-all",
            "--inh-caps=-all",
            "--no-new-privs",
        )
        through = strip if os.geteuid() == 0 else ()
        self.command = [*through, str(FUNKER)]
        self._funker = Funker(self.env, through=through)

    def __call__(self, *words: str | Path, stdin: str = "", **variables: str) -> Finished:
        """Run `funker WORDS`."""
        done = self._funker(*words, stdin=stdin.encode(), env=variables, cwd=self.home)
        assert "Traceback" not in done.stderr or "handler.py" in done.stderr
        return done

    def ok(self, *words: str | Path, **options) -> str:
        """Run a command that must succeed, and return its output."""
        done = self(*words, **options)
        assert done.code == 0, done
        return done.stdout

    def write(self, code: str, name: str) -> Path:
        source = self.home / name
        source.mkdir()
        (source / "handler.py").write_text(textwrap.dedent(code))
        return source

    def processes(self) -> list[str]:
        """Return the command lines of the user's processes."""
        needle = os.fsencode(self.home)
        command_lines = []
        for entry in Path("/proc").iterdir():
            try:
                if entry.name.isdecimal() and needle in (entry / "environ").read_bytes():
                    command_lines.append((entry / "cmdline").read_text().replace("\0", " "))
            except OSError:  # the process has just ended
                continue
        return [line for line in command_lines if line]

    def left_behind(self) -> list[str]:
        """Return the processes and files that `down` should have removed."""
        paths = [self.state / name for name in ("run", "sockets", "controller.json")]
        return [*self.processes(), *(str(path) for path in paths if path.exists())]


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """A user with a short home path: pytest's directories are too long for sockets."""
    home = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))
    user = User(home)
    try:
        yield user
        user.ok("down", "--backend", "local", "-y")
        left = user.left_behind()
    finally:
        remove_tree(home)
    assert left == []


@pytest.fixture(scope="module")
def user_with_controller(user: User) -> User:
    """The user with a running controller, which commands find without a flag."""
    assert "started the local controller" in user.ok("up", "--backend", "local")
    return user


@pytest.fixture(scope="module")
def call_acts(user_with_controller: User) -> Callable[..., Finished]:
    """Runs `funker call acts WORDS`. The function does what its argument `act` says."""
    user_with_controller.ok("deploy", user_with_controller.write(HANDLER, "acts"))
    return lambda *words, **options: user_with_controller("call", "acts", *words, **options)


@pytest.fixture
def user_with_add(user_with_controller: User) -> User:
    """The user with the example `add` deployed."""
    assert user_with_controller.ok("deploy", ADD) == "add\n"
    return user_with_controller


def test_without_a_controller_commands_suggest_funker_up(user: User) -> None:
    done = user("deploy", ADD, "--backend", "local")
    assert (done.code, done.stdout) == (125, "")
    assert "hint: `funker up --backend local`" in done.stderr
    done = user("ls", "--backend", "local")
    assert (done.code, len(done.stdout.splitlines())) == (0, 1)
    assert done.stderr == f"backend: local ({user.state})\n"
    done = user("ls")  # without a flag, a controller or a Docker engine
    assert (done.code, done.stdout) == (125, "")
    assert "funker up --backend local" in done.stderr


def test_a_function_is_deployed_called_listed_scaled_and_removed_by_commands(
    user_with_controller: User,
) -> None:
    assert "nothing was changed" in user_with_controller.ok("up")
    done = user_with_controller("deploy", ADD)
    assert (done.code, done.stdout) == (0, "add\n")
    assert "add created: 1 replica of add:" in done.stderr
    assert "funker call add x=... y=..." in done.stderr
    assert user_with_controller.ok("call", "add", "x=1", "y=2") == "3\n"

    deadline = time.monotonic() + STEP_TIMEOUT_S
    # Wait until all replicas run: the next is starting, on a slow machine soon more than one.
    while not re.search(r" (\d+)/\1 ", (done := user_with_controller("ls")).stdout):
        assert time.monotonic() < deadline, done
    assert done.stderr.splitlines()[0] == f"backend: local ({user_with_controller.state})"
    header, row = done.stdout.splitlines()
    listed = dict(zip(header.split(), row.split(), strict=False))
    assert (listed["NAME"], listed["STATUS"]) == ("add", "ok")
    assert (listed["CALLS/5MIN"], listed["P50"][-1]) == ("1", "s")
    assert user_with_controller("ls", "--json").stderr == ""
    assert user_with_controller.ok("ls", "-q") == "add\n"

    assert '"wanted": ' in user_with_controller.ok("inspect", "add")
    calls = user_with_controller.ok("calls").splitlines()
    assert calls[1].split()[1:3] == ["add", "ok"]
    id = calls[1].split()[0]
    assert f"call {id}" in user_with_controller("logs", "add", "--call", id).stderr

    assert user_with_controller.ok("scale", "add", "2") == "add\n"
    assert user_with_controller.ok("call", "add", "x=1", "y=2") == "3\n"
    assert user_with_controller.ok("rm", "add", "-y") == "add\n"
    assert user_with_controller.ok("ls", "-q") == ""


def test_functions_outlive_their_controller(user_with_add: User) -> None:
    out = user_with_add.ok("down", "-y")
    assert "stopped the local controller" in out
    assert "1 function stays" in out
    assert user_with_add.left_behind() == []
    assert user_with_add("call", "add", "x=1", "y=2").code == 125
    user_with_add.ok("up", "--backend", "local")
    assert user_with_add.ok("call", "add", "x=1", "y=2") == "3\n"


def test_the_log_has_what_every_replica_wrote_and_a_call_s_own_output(
    user_with_controller: User, call_acts: Callable[..., Finished]
) -> None:
    assert call_acts("act=first").code == call_acts("act=second").code == 0
    lines = user_with_controller.ok("logs", "acts").splitlines()
    assert [line.rpartition("|")[2].strip() for line in lines[-2:]] == [
        "this is first",
        "this is second",
    ]
    id = user_with_controller.ok("calls", "acts", "-o", "name").splitlines()[1]
    assert user_with_controller.ok("logs", "acts", "--call", id) == "this is first\n"


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["act=raise"], 1, "error: function_error: ValueError: too big"),
        (["x=1"], 1, "missing 1 required positional argument: 'act'"),
        (["act=sleep", "--timeout", "0.2"], 124, "error: function_timeout: "),
        (["act=sleep", "--deadline", "3"], 124, "error: deadline_exceeded: "),
        (["-d", "{", "-H", "application/json"], 1, "error: function_error: "),
        (["-d", "@/nowhere/at/all"], 2, "error: "),
    ],
)
def test_a_failed_call_has_an_exit_code_and_an_error_message(
    call_acts: Callable[..., Finished], words: list[str], code: int, message: str
) -> None:
    done = call_acts(*words)
    assert (done.code, done.stdout) == (code, ""), done
    assert message in done.stderr


def test_a_function_s_error_comes_with_its_traceback_and_output(
    call_acts: Callable[..., Finished],
) -> None:
    err = call_acts("act=raise").stderr
    assert re.search(r"^  replica: acts\.\d+\.", err, re.MULTILINE)
    assert 'raise ValueError("too big")' in err
    assert "this is raise" in err


@pytest.mark.parametrize("command", ["call", "inspect", "logs", "scale", "rm"])
def test_a_misspelled_name_gets_a_suggestion(user_with_add: User, command: str) -> None:
    more = {"scale": ["2"], "rm": ["-y"]}.get(command, [])
    done = user_with_add(command, "ad", *more)
    assert (done.code, done.stdout) == (127, "")
    assert done.stderr.splitlines()[-1] == "hint: Did you mean add?"


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["deploy", "no-such"], 2, "no such directory: no-such"),
        (
            ["deploy", "--image", "add", "add"],
            2,
            "image: the local backend doesn't support this option",
        ),
        (["deploy", str(ADD), "--secret", "key"], 125, "there is no secret key"),
        (["deploy", str(ADD), "--limit-memory", "64m"], 2, "limit-memory: "),
        (["deploy", str(ADD), "--replicas", "-1"], 2, "--replicas"),
        (["deploy", str(ADD), "not a name"], 2, "not a name"),
        (["build", str(ADD), "-t", "add:1"], 2, "tag: "),
        (["push", "add", "--registry", "ghcr.io/me"], 2, "push: "),
        (["up", "--publish", "5571"], 2, "publish: "),
        (["ls", "--backend", "local", "--context", "default"], 2, "exclude each other"),
        (["ls", "--backend", "swarm"], 125, "can't reach the local Docker engine"),
    ],
)
def test_an_invalid_or_unsupported_command_is_refused_and_changes_nothing(
    user_with_add: User, words: list[str], code: int, message: str
) -> None:
    before = _stored_settings(user_with_add)
    done = user_with_add(*words)
    assert done.code == code, done
    assert message in done.stderr
    assert _stored_settings(user_with_add) == before


def _stored_settings(user_with_add: User):
    """Return the function's state without live statistics."""
    (shown,) = json.loads(user_with_add.ok("inspect", "add", "-o", "json"))
    del shown["live"]
    return shown


def test_variables_for_a_docker_engine_are_ignored(user_with_add: User) -> None:
    variables = {"FUNKER_BASE": "python:3.12-slim", "FUNKER_REGISTRY": "ghcr.io/me"}
    assert user_with_add.ok("deploy", ADD, **variables) == "add\n"
    assert re.fullmatch(r"add:[0-9a-f]{12}\n", user_with_add.ok("build", ADD, **variables))
    assert "nothing was changed" in user_with_add.ok("up", **variables)


def test_a_broken_deploy_shows_its_traceback_and_the_old_version_keeps_serving(
    user_with_controller: User,
) -> None:
    source = user_with_controller.write("def handle(): return 1", "fragile")
    user_with_controller.ok("deploy", source)
    (source / "handler.py").write_text("1 / 0\n")
    done = user_with_controller("deploy", source)
    assert (done.code, done.stdout) == (1, "")
    assert "ZeroDivisionError" in done.stderr
    assert user_with_controller.ok("call", "fragile") == "1\n"
    (source / "handler.py").write_text("def handle(:\n")
    done = user_with_controller("deploy", source)
    assert done.code == 2
    assert "handler.py:1" in done.stderr
    assert user_with_controller.ok("rm", "fragile", "-y") == "fragile\n"


def test_a_program_can_call_with_only_a_key_file(user_with_add: User) -> None:
    file = user_with_add.home / "key"
    file.write_text(user_with_add.ok("keys", "create", "program", "--call", "add"))
    program = "import funker; print(funker.call('add', x=1, y=2))"
    done = subprocess.run(
        [sys.executable, "-c", program],
        env={**user_with_add.env, "XDG_STATE_HOME": "/nowhere", "FUNKER_KEY_FILE": str(file)},
        capture_output=True,
        text=True,
        timeout=STEP_TIMEOUT_S,
        check=False,
    )
    assert done.stdout == "3\n", done.stderr


def test_the_shell_completes_the_names_of_local_functions(user_with_add: User) -> None:
    completing = {
        "_FUNKER_COMPLETE": "complete_bash",
        "COMP_WORDS": "funker call a",
        "COMP_CWORD": "2",
    }
    assert "add" in user_with_add.ok(**completing).split()


def test_rm_prompts_for_confirmation_on_a_terminal(user_with_add: User) -> None:
    assert user_with_add("rm", "add").code == 2  # no terminal to ask on
    manager, terminal = pty.openpty()
    with os.fdopen(manager, "r+b", buffering=0) as screen:
        process = subprocess.Popen(
            [*user_with_add.command, "rm", "add"],
            stdin=terminal,
            stdout=subprocess.PIPE,
            stderr=terminal,
            env=user_with_add.env,
        )
        os.close(terminal)
        seen = b""
        while b"[y/N]" not in seen:
            seen += screen.read(1024)
        screen.write(b"y\n")
        out, _ = process.communicate(timeout=STEP_TIMEOUT_S)
    assert (process.returncode, out) == (0, b"add\n")
    assert "add" not in user_with_add.ok("ls", "-q").split()
