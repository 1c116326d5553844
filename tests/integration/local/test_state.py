"""The state directory of the local backend: its lock, permissions and broken files."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from funker.backends.errors import BackendError
from funker.backends.local import is_running
from funker.backends.local.state import StateDirectory, StateUnusable
from funker.protocol.key_files import _local_file
from tests.waiting import result_of, until

ADD = "def handle(x, y): return x + y"


def _agent(machine) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "funker.backends.local.agent"],
        env=machine.environ,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )


def test_a_second_agent_names_the_process_of_the_first(running_machine) -> None:
    second = _agent(running_machine)
    assert second.returncode == 1
    assert (
        f"process {running_machine.status()['pid']} holds {running_machine.root}/lock"
        in second.stderr
    )
    assert "Traceback" not in second.stderr
    assert running_machine.up() == []


def test_the_controllers_processes_have_names_and_none_of_the_agents_files(running_machine) -> None:
    children = {name: pid for name, pid in running_machine.status()["children"].items() if pid}
    assert children.keys() >= {"router", "reconciler", "jobs"}
    for name, pid in children.items():
        words = Path(f"/proc/{pid}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
        assert words == [b"python3", b"-m", f"funker.{name}".encode()]
        files = []
        for entry in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # closed since the directory was listed
                files.append(entry.readlink())
        assert running_machine.root / "lock" not in files
        locks = [file for file in files if file.parent == running_machine.root / "run"]
        assert locks == [running_machine.root / "run" / f"{name}.lock"]


def test_simultaneous_ups_start_one_controller(machine) -> None:
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor() as threads:
        changes = list(threads.map(lambda _: machine.up(), range(3)))
    assert all(len(change) <= 1 for change in changes)
    machine.deploy(ADD)
    assert machine.call(x=1, y=2) == 3


def test_up_ignores_files_of_an_earlier_controller(machine) -> None:
    machine.state.create()
    machine.state.create_for_agent()
    machine.state.lock.write_text(f"process {os.getpid()}\n")
    machine.state.controller.write_text('{"pid": 1}')
    Path(machine.state.agent_socket).touch()
    (machine.state.run / "add.1.000000000000").mkdir()
    (machine.state.run / "add.1.000000000000.lock").write_text('{"pid": 1, "worker": 1}')
    (machine.state.functions / "broken.json").write_text("{")
    machine.up()
    machine.deploy(ADD)
    assert machine.call(x=1, y=2) == 3
    assert not list(machine.state.run.glob("add.1.000000000000*"))


def test_is_running_needs_no_response_from_the_agent(machine) -> None:
    assert not is_running(machine.environ)
    machine.up()
    os.kill(machine.status()["pid"], signal.SIGSTOP)
    assert result_of(lambda: is_running(machine.environ))
    machine.kill_all()
    until(lambda: not is_running(machine.environ), "the end of its socket")


def test_only_the_owner_can_enter_the_directory(running_machine) -> None:
    running_machine.deploy(ADD)
    assert running_machine.root.stat().st_mode & 0o777 == 0o700
    for file in (
        running_machine.state.client_key,
        running_machine.state.router_key,
        *running_machine.state.functions.glob("*.json"),
    ):
        assert file.stat().st_mode & 0o777 == 0o600


def test_functions_work_in_a_path_that_is_too_long_for_sockets(machine) -> None:
    root = machine.sources / ("long" * 30) / "state"
    other = type(machine)(root, machine.sources)
    assert other.state.sockets.parent == Path("/tmp")
    other.up()
    try:
        other.deploy(ADD)
        assert other.call(x=1, y=2) == 3
    finally:
        other.down()
    assert other.is_clean()


def test_a_directory_of_sockets_that_others_can_enter_is_an_error(machine) -> None:
    state = StateDirectory(machine.sources / ("wide" * 30))
    state.sockets.mkdir(mode=0o755)
    try:
        state.create()
        with pytest.raises(StateUnusable, match="isn't private"):
            state.create_for_agent()
    finally:
        state.sockets.rmdir()


@pytest.mark.parametrize("path", ["/proc/funker", "/dev/null/funker"])
def test_a_read_only_directory_is_an_error(path: str) -> None:
    state = StateDirectory(Path(path))
    with pytest.raises(StateUnusable, match=path) as refused:
        state.create()
    assert "FUNKER_STATE_DIR" in refused.value.hint
    assert isinstance(refused.value, BackendError)


@pytest.mark.parametrize(
    ("environ", "root"),
    [
        ({"FUNKER_STATE_DIR": "/a/b"}, "/a/b"),
        ({"XDG_STATE_HOME": "/x", "HOME": "/h"}, "/x/funker"),
        ({"XDG_STATE_HOME": "relative", "HOME": "/h"}, "/h/.local/state/funker"),
        ({"HOME": "/h"}, "/h/.local/state/funker"),
    ],
)
def test_the_directory_follows_the_xdg_specification(environ: dict[str, str], root: str) -> None:
    assert StateDirectory.of(environ).root == Path(root)
    assert _local_file(environ) == f"{root}/client-key"


def test_an_invalid_manifest_becomes_a_warning(machine) -> None:
    machine.up()
    machine.deploy(ADD)
    (manifest,) = machine.state.code.glob("*.json")
    machine.down()
    manifest.chmod(0o600)
    manifest.write_text("{}")
    machine.up()
    until(lambda: machine.backend.find("add").warnings, "a warning")
    assert "the function's files are missing" in machine.backend.find("add").warnings[0]
    machine.deploy(ADD)
    assert machine.call(x=1, y=2) == 3


def test_checking_for_a_controller_imports_no_large_package() -> None:
    code = (
        "import sys, funker.backends.local as l; l.is_running({'HOME': '/nowhere'}); "
        "sys.exit(bool({'pydantic', 'docker', 'zmq', 'asyncio'} & set(sys.modules)))"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
