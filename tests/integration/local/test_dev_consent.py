"""`dev` and `run` migrate a deployed app's database only if the user says so."""

import os
import pty
import signal
import subprocess

import pytest

from tests.integration.local.dev_process import FUNKER, dev_processes
from tests.waiting import WAIT_TIMEOUT_S, until

PROCFILE = """\
web: python3 -m http.server --bind 127.0.0.1 $PORT
release: echo migrated >> $DATABASE
mail: sleep 600
"""


@pytest.fixture
def shop(machine):
    root = machine.sources / "shop"
    root.mkdir()
    (root / "Procfile").write_text(PROCFILE)
    configure(root)
    return root


def configure(shop, *, own=False):
    text = f"env: {{DATABASE: {shop.parent}/production}}\n"
    text += f"dev: {{env: {{DATABASE: {shop.parent}/own}}}}\n" if own else ""
    (shop.parent / "draft").write_text(text)
    (shop.parent / "draft").replace(shop / "funker.yaml")


def migrations(shop, database="production"):
    file = shop.parent / database
    return file.read_text().count("migrated") if file.exists() else 0


def test_each_reload_decides_again(machine, shop):
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(cwd=shop)
        server.wait_for("Dashboard")
        assert "skipping the release command" in server.output
        assert "shop-mail is up" not in server.output
        with server.printing("shop-mail is up"):
            configure(shop, own=True)
        with server.printing("shop-mail is removed"), server.printing("shop is up again"):
            configure(shop)
    assert (migrations(shop), migrations(shop, "own")) == (0, 1)


@pytest.mark.parametrize(("options", "count"), [((), 0), (("--yes",), 1)])
def test_without_a_terminal_run_needs_the_option(machine, shop, options, count):
    with dev_processes(machine.environ, machine.sources, "run") as run:
        run(*options, cwd=shop).wait_for("shop is up")
    assert migrations(shop) == count


@pytest.mark.parametrize(("answer", "count"), [(b"y\n", 2), (b"\n", 0)])
def test_an_answer_on_a_terminal_lasts_until_a_value_changes(machine, shop, answer, count):
    (shop / "Procfile").write_text(PROCFILE.partition("mail")[0])
    (shop / ".dockerignore").write_text("!.env\n")
    keyboard, terminal = pty.openpty()
    os.set_blocking(keyboard, False)
    screen = bytearray()

    with open(keyboard, "r+b", buffering=0) as user, open(terminal, "r+b", buffering=0) as tty:

        def wait_for(text):
            until(lambda: screen.extend(user.read(65536) or b"") or text.encode() in screen, text)
            screen.clear()

        streams = {"stdin": tty, "stdout": tty, "stderr": tty}
        process = subprocess.Popen([FUNKER, "dev"], cwd=shop, env=machine.environ, **streams)
        try:
            wait_for("[y/N]")
            user.write(answer)
            wait_for("Dashboard")
            (shop / "edited").touch()
            wait_for("is up again")
            (shop / ".env").write_text("OTHER=postgres://db.example/shop\n")
            wait_for("[y/N]")
        finally:
            process.send_signal(signal.SIGINT)
            process.wait(WAIT_TIMEOUT_S)
    assert migrations(shop) == count


def test_a_single_call_needs_no_consent_for_a_schedule(machine, shop):
    options = ("--command=echo hello", "--schedule=@daily", "--schedule-overlap", "--call={}")
    done = machine.funker.ok("run", *options, cwd=shop)
    assert (done.stdout, "skipping" in done.stderr) == ("hello\n", False)
