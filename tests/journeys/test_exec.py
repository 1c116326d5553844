"""`funker exec` runs a one-off command as `docker run` would, and leaves nothing behind."""

from __future__ import annotations

import contextlib
import os
import secrets
import select
import signal
import subprocess
import sys
import tempfile
import termios
from pathlib import Path

import pytest

from tests.backend_cases import on_both_backends
from tests.command_line import FUNKER
from tests.waiting import WAIT_TIMEOUT_S, until

pytestmark = on_both_backends

#: Prints and exits when it is interrupted. Its child has left the session, and ignores signals.
STUBBORN = """
import os, signal, sys, time
if os.fork() == 0:
    os.setsid()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    print("running", flush=True)
    os.close(1), os.close(2)
    time.sleep(600)
try:
    time.sleep(600)
finally:
    print("cleaned up", flush=True)
"""
PROMPT = """
import getpass, os, time
password = getpass.getpass("Password: ")
try:
    print(len(password), "characters,", os.get_terminal_size().columns, "columns.")
    time.sleep(600)
except KeyboardInterrupt:
    raise SystemExit(7)
"""


@pytest.fixture(scope="module")
def shop(platform):
    """A function without replicas."""
    source = platform.write("def handle(): pass", "shop", notes_txt="from the image")
    platform.funker.ok("secret", "create", "exec-token", "-", stdin=b"s3cret")
    platform.funker.ok("deploy", source, "-e", "COLOUR=red", "--secret", "exec-token")
    platform.funker.ok("scale", "shop=0")
    yield "shop"
    platform.funker.ok("rm", "-y", "shop")
    platform.funker.ok("secret", "rm", "-y", "exec-token")


def test_a_command_has_the_functions_settings_its_streams_and_its_exit_code(platform, shop):
    script = (
        'cat; echo "$COLOUR $SIZE $FUNKER_FUNCTION {{x}}" $(cat notes.txt) '
        '$(cat "${EXEC_TOKEN_FILE:-/run/secrets/exec-token}") >&2; exit 42'
    )
    data = os.urandom(3_000_000)
    done = platform.funker("exec", "-e", "SIZE=9", shop, "--", "sh", "-c", script, stdin=data)
    assert (done.code, done.stderr) == (42, "red 9 shop {{x}} from the image s3cret\n")
    assert done.stdout_bytes == data
    assert platform.funker("exec", shop, "no-such-program").code == 127
    assert platform.funker("exec", "-it", shop, "true").code == 2


def test_a_command_gets_secret_variables_unless_an_option_replaces_them(platform, shop):
    options = [f"--secret=source=exec-token,type=env,target={name}" for name in "AB"]
    platform.funker.ok("deploy", platform.write("def handle(): pass", "vault"), *options)
    done = platform.funker("exec", "-e", "B=mine", "vault", "--", "sh", "-c", "echo $A $B")
    platform.funker.ok("rm", "-y", "vault")
    assert (done.code, done.stdout) == (0, "s3cret mine\n")


def test_an_interactive_command_gets_the_terminal_and_its_ctrl_c(platform, shop):
    check_terminal(["--backend", platform.backend.name, "exec", shop], os.environ)


def check_terminal(words, environment):
    master, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (20, 111))
    mode = termios.tcgetattr(terminal)
    login = "import os, sys; os.login_tty(0); os.execv(sys.argv[1], sys.argv[1:])"
    arguments = [*words, "--", "python3", "-c", PROMPT]
    process = subprocess.Popen(
        [sys.executable, "-c", login, FUNKER, *arguments], stdin=terminal, env=environment
    )
    screen = b""
    try:
        for prompt, keys in ((b"Password: ", b"hunter2\r"), (b"columns.", b"\x03")):
            while prompt not in screen:
                assert select.select([master], [], [], WAIT_TIMEOUT_S)[0], screen
                screen += os.read(master, 4096)
            os.write(master, keys)
        assert process.wait(WAIT_TIMEOUT_S) == 7
        assert b"7 characters, 111 columns" in screen
        assert b"hunter2" not in screen
        assert termios.tcgetattr(master) == mode
    finally:
        process.kill()
        os.close(master)
        os.close(terminal)


def processes_with(marker):
    found = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if marker.encode() in file.read_bytes():
                found.append(file.parent.name)
    return found


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupt_or_a_kill_leaves_nothing_behind(platform, shop, signum):
    marker = secrets.token_hex(8)
    words = ("exec", shop, "--", "python3", "-c", STUBBORN, marker)
    with (
        tempfile.TemporaryDirectory() as temporary,
        platform.funker.started(*words, env={"TMPDIR": temporary}) as process,
    ):
        assert process.stdout.readline() == b"running\n"
        process.send_signal(signum)
        if signum == signal.SIGINT:
            assert process.stdout.readline() == b"cleaned up\n"
            assert process.wait(WAIT_TIMEOUT_S) == 130
        until(lambda: not processes_with(marker))
        until(lambda: not [*Path(temporary).glob("funker-exec-*")])
    if platform.backend.name == "swarm":
        api = platform.backend._engine.api
        until(lambda: not api.services(filters={"label": "funker.exec"}), within=120)
