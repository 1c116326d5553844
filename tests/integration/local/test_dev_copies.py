"""`dev` and `run` migrate a deployed app's database only if their entry says so."""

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
worker: sleep 600
"""
CART = """
import funker
def handle(do=""):
    if do == "call":
        return funker.call("mail")
    if do == "publish":
        (event,) = funker.call("funker.jobs", do="publish", events=[{"type": "order.made"}])
        return [*event["jobs"]]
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


def test_a_reload_without_the_entry_keeps_the_own_values(machine, shop):
    configure(shop, own=True)
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(cwd=shop)
        server.wait_for("Dashboard")
        with server.printing("the last valid settings stay in effect"):
            configure(shop)
        assert "the variable DATABASE" in server.output
        with server.printing("shop is up again"):
            (shop / "edited").touch()
    assert (migrations(shop), migrations(shop, "own")) == (0, 2)


@pytest.mark.parametrize("command", ["dev", "run"])
def test_without_a_terminal_nothing_starts(machine, shop, command):
    refused = machine.funker(command, cwd=shop)
    assert (refused.code, migrations(shop)) == (2, 0)
    assert "  dev:\n    env:\n      DATABASE: <value>\n" in refused.stderr


def test_no_call_or_event_crosses_between_dev_and_deployed_functions(machine):
    def receivers(*options):
        published = machine.funker.ok("publish", "order.made", "--json", *options).json
        return {job["function"] for job in published}

    machine.up()
    subscriber = ("--subscribe", "order.made")
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(machine.write(CART, "cart"), *subscriber, cwd=machine.sources)
        server.wait_for("cart is up")
        assert receivers() == {"cart"}  # there is no production yet
        machine.funker.ok("deploy", machine.write("def handle(): ...", "mail"), *subscriber)
        assert "may not call mail" in machine.funker("call", "cart", "do=call").stderr
        assert machine.funker.ok("call", "cart", "do=publish").json == ["cart"]
        assert (receivers(), receivers("--environment=dev")) == ({"mail"}, {"cart"})


def test_an_answer_on_a_terminal_is_written_into_the_file(machine, shop):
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
            wait_for("[i]nherit?")
            user.write(b"o\n")
            wait_for("Its value")
            user.write(f"{shop.parent}/own\n".encode())
            wait_for("Dashboard")
        finally:
            process.send_signal(signal.SIGINT)
            process.wait(WAIT_TIMEOUT_S)
    assert (migrations(shop), migrations(shop, "own")) == (0, 1)
    assert f"dev:\n  env:\n    DATABASE: {shop.parent}/own\n" in (shop / "funker.yaml").read_text()
