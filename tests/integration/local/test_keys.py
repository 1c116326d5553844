"""User-created keys: use by another process, expiry and removal."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from funker.backends.errors import ControllerFailed, MissingResource, NameTaken
from funker.backends.propagation import router_status
from funker.cli.main import run
from funker.client.transport.router_session import QUERY_TIMEOUT_S
from funker.deploy import keys
from funker.deploy.keys import create_key, remove_key, replace_key, rotate_key
from funker.progress_log import progress_handler, report_progress
from funker.protocol.errors import CallError
from funker.protocol.key_files import read
from tests.command_line import Funker
from tests.ports import free_port
from tests.waiting import until

ADD = "def handle(x, y): return x + y"
CALL = "import funker, sys; print(funker.call(sys.argv[1], x=1, y=2))"


@pytest.fixture
def running_machine(shared_machine):
    """One controller for all of these tests."""
    return shared_machine


class KeyHolder:
    """A process with only a key file."""

    def __init__(self, directory: Path, file: str) -> None:
        self.file = directory / "owner.key"
        self.file.write_text(file)

    def call(self, function: str) -> tuple[str, str]:
        """Return the result, and the last line of the error."""
        inherited = {
            name: text for name, text in os.environ.items() if not name.startswith("FUNKER_")
        }
        done = subprocess.run(
            [sys.executable, "-c", CALL, function],
            env={**inherited, "FUNKER_KEY_FILE": str(self.file)},
            capture_output=True,
            text=True,
            check=False,
        )
        return done.stdout.strip(), done.stderr.strip().rpartition("\n")[2]


def test_a_key_allows_only_its_grants_and_stops_working_when_removed(
    running_machine, tmp_path: Path
) -> None:
    running_machine.deploy(ADD)
    running_machine.deploy(ADD, "mail")
    created = create_key(running_machine.backend, "shop", call=["add"], serve=[])
    shop = KeyHolder(tmp_path, created.file)
    assert shop.call("add") == ("3", "")
    assert "the key shop may not call mail" in shop.call("mail")[1]
    remove_key(running_machine.backend, "shop")
    assert "Unauthorized" in shop.call("add")[1]


def test_the_command_line_calls_with_the_key_that_it_is_given(
    running_machine, tmp_path: Path
) -> None:
    running_machine.deploy(ADD)
    running_machine.deploy(ADD, "mail")
    file = tmp_path / "shop.key"
    file.write_text(create_key(running_machine.backend, "shop", call=["add"], serve=[]).file)
    variables = {"FUNKER_KEY_FILE": str(file)}
    assert running_machine.funker("call", "add", "x=1", "y=2", env=variables).stdout == "3\n"
    refused = running_machine.funker("call", "mail", "x=1", "y=2", env=variables)
    assert (refused.code, "the key shop may not call mail" in refused.stderr) == (4, True)
    missing = running_machine.funker(
        "call", "add", "x=1", "y=2", env={"FUNKER_KEY_FILE": str(tmp_path / "no")}
    )
    assert (missing.code, "is not a key file" in missing.stderr) == (4, True)


def test_the_history_names_which_right_a_key_lacks(running_machine, tmp_path: Path) -> None:
    running_machine.deploy(ADD)
    running_machine.deploy(ADD, "mail")
    for name in ("add", "mail"):
        running_machine.call(name, x=1, y=2)
    file = tmp_path / "till.key"
    file.write_text(create_key(running_machine.backend, "till", call=["add"], serve=[]).file)
    variables = {
        "FUNKER_KEY_FILE": str(file),
        "FUNKER_ROUTER": running_machine.state.router_endpoint,
    }
    running_machine.funker.ok("call", "add", "x=1", "y=2", env=variables)
    listed = running_machine.funker("calls", "-o", "json", env=variables)
    assert [(record["function"], record["caller"]) for record in listed.json] == [("add", "till")]
    assert "the key till may not call funker.jobs" in listed.stderr
    counted = running_machine.funker("calls", "add", "--by-minute", env=variables)
    assert (counted.code, counted.stderr) == (0, "")


def test_keys_survive_the_controller(running_machine, tmp_path: Path) -> None:
    running_machine.deploy(ADD)
    shop = KeyHolder(
        tmp_path, create_key(running_machine.backend, "shop", call=["add"], serve=[]).file
    )
    running_machine.down()
    running_machine.up()
    assert shop.call("add") == ("3", "")
    running_machine.down()
    remove_key(running_machine.backend, "shop")  # works without a controller
    with pytest.raises(MissingResource):
        remove_key(running_machine.backend, "shop")


def test_a_key_that_has_expired_is_refused(running_machine, tmp_path: Path) -> None:
    running_machine.deploy(ADD)
    created = create_key(running_machine.backend, "shop", call=["add"], serve=[], ttl_s=2)
    with running_machine.backend.controller() as controller:
        until(lambda: not controller.query("key", id=created.key.public), "the end of the key")
    assert time.time() >= created.key.expires
    assert "Unauthorized" in KeyHolder(tmp_path, created.file).call("add")[1]


def test_taken_and_misspelled_names_are_errors(running_machine) -> None:
    create_key(running_machine.backend, "shop", call=["add"], serve=[])
    with pytest.raises(NameTaken, match="a key shop already exists"):
        create_key(running_machine.backend, "shop", call=["mail"], serve=[])
    with pytest.raises(MissingResource) as caught:
        remove_key(running_machine.backend, "shp")
    assert caught.value.hint == "Did you mean shop?"


def test_a_function_may_call_only_the_functions_in_may_call(running_machine) -> None:
    calls = "import funker\ndef handle(name): return funker.call(name, x=1, y=2)"
    running_machine.deploy(ADD)
    running_machine.deploy(ADD, "mail")
    running_machine.deploy(calls, "shop", may_call="add")
    assert running_machine.call("shop", name="add") == 3
    with pytest.raises(CallError, match="the key shop may not call mail"):
        running_machine.call("shop", name="mail")
    before = running_machine.replicas("shop")[0]["revision"]
    running_machine.deploy(calls, "shop", may_call="mail")
    assert running_machine.replicas("shop")[0]["revision"] == before
    until(lambda: _may_call(running_machine, "mail"), "the new grant")
    assert not _may_call(running_machine, "add")


def _may_call(running_machine, name: str) -> bool:
    """Return whether the function `shop` may call `name`."""
    try:
        return bool(running_machine.call("shop", name=name) == 3)
    except CallError:
        return False


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_rotating_a_functions_key_loses_no_call(running_machine, isolation: str) -> None:
    running_machine.deploy(
        "import time\ndef handle(x, seconds=0): time.sleep(seconds); return x",
        replicas=2,
        isolation=isolation,
    )
    old = read(str(running_machine.state.function_key("add")))["CLIENT_PUBLIC"]
    before = running_machine.replicas()[0]["revision"]
    long = running_machine.call_in_background(x="long", seconds=1)
    done, results = threading.Event(), []

    def call() -> None:
        while not done.is_set():
            results.append(running_machine.call(x="short"))

    with ThreadPoolExecutor() as threads, running_machine.backend.controller() as controller:
        until(lambda: controller.query("status")["functions"]["add"]["busy"], "the long call")
        calling = [threads.submit(call) for _ in range(3)]
        until(lambda: len(results) > 3, "results before the rotation")
        try:
            rotate_key(running_machine.backend, "add")
            assert not controller.query("key", id=old)
            seen = len(results)
            until(lambda: len(results) > seen + 3, "results after the rotation")
        finally:
            done.set()
        for future in calling:
            future.result()  # raises the error of a failed call
        new = read(str(running_machine.state.function_key("add")))["CLIENT_PUBLIC"]
        assert new != old
        assert controller.query("key", id=new)
    assert set(results) == {"short"}
    assert long() == "long"
    assert before not in {replica["revision"] for replica in running_machine.replicas()}


def test_removing_a_function_removes_its_key(running_machine) -> None:
    running_machine.deploy(ADD)
    key = read(str(running_machine.state.function_key("add")))
    with running_machine.backend.controller() as controller:
        assert controller.query("key", id=key["CLIENT_PUBLIC"])
        running_machine.backend.remove("add")
        until(lambda: not controller.query("key", id=key["CLIENT_PUBLIC"]), "its end")
    assert not running_machine.state.function_key("add").exists()


def test_a_new_function_does_not_inherit_the_key_of_one_that_drains(running_machine) -> None:
    running_machine.deploy("import time\ndef handle(): time.sleep(2)")
    file = running_machine.state.function_key("add")
    old = file.read_text()
    call = running_machine.call_in_background()
    until(lambda: router_status(running_machine.backend).functions["add"].busy, "the call")
    running_machine.backend.remove("add", wait=False)
    running_machine.deploy(ADD)
    assert file.read_text() != old
    assert call() is None


@pytest.mark.parametrize("change", ["create", "replace", "remove"])
def test_a_key_change_waits_for_a_reconciler_that_is_restarting(
    running_machine, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    backend, name = running_machine.backend, f"late-{change}"
    old = None if change == "create" else create_key(backend, name, call=["*"], serve=[]).key
    monkeypatch.setattr(keys, "_CONTROLLER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(keys, "CATALOGUE_OVERDUE_S", 2.0)

    with stopped_reconciler(running_machine) as resume, progress_handler(lambda _: resume()):
        if change == "remove":
            remove_key(backend, name)
        else:
            new = replace_key(backend, name, call=["*"], serve=[]).key
            assert is_accepted(backend, new)
        assert old is None or not is_accepted(backend, old)


def test_a_key_change_keeps_waiting_for_the_reconciler_while_the_router_stalls(
    machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.backend.up({"FUNKER_HTTP": "off"})
    router = machine.controller()["router"]
    monkeypatch.setattr(keys, "_CONTROLLER_TIMEOUT_S", 3.0)
    monkeypatch.setattr(keys, "CATALOGUE_OVERDUE_S", 2.0)

    with stopped_reconciler(machine) as resume_reconciler:

        def resume_both() -> None:
            os.kill(router, signal.SIGCONT)
            resume_reconciler()

        end_of_stall = threading.Timer(QUERY_TIMEOUT_S + 1, resume_both)

        def stall_router(_progress: str) -> None:
            os.kill(router, signal.SIGSTOP)
            end_of_stall.start()

        with progress_handler(stall_router):
            new = create_key(machine.backend, "late", call=["*"], serve=[]).key

    assert end_of_stall.finished.wait(1)
    assert is_accepted(machine.backend, new)


@pytest.mark.parametrize(
    "command", ["invite ada --call wiki", "open --no-browser", "open --no-browser wiki"]
)
def test_a_command_that_creates_a_key_says_that_it_waits_for_the_reconciler(
    machine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    machine.backend.up({"FUNKER_HTTP": str(free_port())})
    server = f"sh -c 'exec {sys.executable} -m http.server -b 127.0.0.1 $PORT'"
    Funker(machine.environ).ok(
        "deploy", machine.write("", "wiki"), "--port", "8000", "--command", server
    )
    for name, value in {**machine.environ, "FUNKER_BACKEND": "local"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(keys, "_CONTROLLER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(keys, "CATALOGUE_OVERDUE_S", 2.0)

    with stopped_reconciler(machine) as resume:
        monkeypatch.setattr(keys, "report_progress", lambda text: (report_progress(text), resume()))
        code = run(command.split())

    printed = capsys.readouterr()
    assert code == 0, printed.err
    assert "waiting for the reconciler to restart" in printed.err
    assert "sign-in" in printed.out


def test_a_key_stays_if_its_replacement_finds_no_reconciler(
    running_machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = running_machine.backend
    old = create_key(backend, "stays", call=["*"], serve=[]).key
    monkeypatch.setattr(keys, "_CONTROLLER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(keys, "CATALOGUE_OVERDUE_S", 2.0)
    monkeypatch.setattr(keys, "_RECONCILER_RESTART_S", 3.0)

    with stopped_reconciler(running_machine), pytest.raises(ControllerFailed, match="received"):
        replace_key(backend, "stays")

    stored_keys = backend.keys()
    assert old in stored_keys
    assert is_accepted(backend, old)


@contextlib.contextmanager
def stopped_reconciler(machine):
    """Stop the reconciler until its last report is 2 s old. Yield the function that resumes it."""
    reconciler = machine.controller()["reconciler"]

    def resume() -> None:
        os.kill(reconciler, signal.SIGCONT)

    os.kill(reconciler, signal.SIGSTOP)
    try:
        until(lambda: router_status(machine.backend).report_age_s > 2.0)
        yield resume
    finally:
        resume()


def is_accepted(backend, key) -> bool:
    with backend.controller() as controller:
        return bool(controller.query("key", id=key.public))
