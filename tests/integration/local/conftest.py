"""A local controller with real processes. Each test checks that nothing remains."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from funker.backends.errors import BackendError
from funker.backends.local import agent_api
from funker.backends.local.backend import Local
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from funker.backends.models import Deployment
from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.images.source.reader import read_source
from funker.protocol.errors import CallError
from funker.protocol.values import decode_value
from funker.spec import FunctionSpec
from tests.command_line import FUNKER, Finished, Funker
from tests.processes import processes_with
from tests.waiting import WAIT_TIMEOUT_S, until


class Machine:
    """The backend for one state directory, with its processes."""

    def __init__(self, root: Path, sources: Path) -> None:
        self.root = root
        self.sources = sources
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")
        }
        self.environ = {**inherited, "FUNKER_STATE_DIR": str(root)}
        self.funker = Funker(self.environ)
        self.state = StateDirectory(root)
        self.backend = Local(self.environ)

    def up(self) -> list[str]:
        return self.backend.up({"FUNKER_HTTP": "off"})

    def down(self) -> list[str]:
        return self.backend.down()

    def write(self, code: str, name: str = "add", **files: str) -> Path:
        """Write a function's source. `files` has more files, such as requirements_txt."""
        path = self.sources / name
        path.mkdir(exist_ok=True)
        (path / "handler.py").write_text(textwrap.dedent(code))
        for file, text in files.items():
            (path / file.replace("_", ".")).write_text(text)
        return path

    def deploy(self, code: str, name: str = "add", **spec) -> Deployment:
        return self.deploy_source(self.write(code, name), name, **spec)

    def deploy_source(self, path: Path, name: str = "add", **spec) -> Deployment:
        prepared = self.backend.prepare(read_source(path, name=name))
        return self.backend.deploy(
            FunctionSpec(name=name, image=prepared.image, image_name=prepared.image_name, **spec)
        )

    def call(
        self,
        function: str = "add",
        value=None,
        /,
        deadline: float = WAIT_TIMEOUT_S,
        **arguments,
    ):
        with self.backend.transport() as transport:
            content_type, body = encode_value(arguments if value is None else value)
            result = invoke(transport, function, body, content_type, deadline=deadline)
        return decode_value(result.content_type, result.body or b"")

    def call_in_background(self, function: str = "add", /, **arguments) -> Callable[[], Any]:
        """Make a call in a thread. Returns a function that waits for the result or error."""
        outcomes: list[Any] = []

        def call() -> None:
            try:
                outcomes.append(self.call(function, **arguments))
            except CallError as error:
                outcomes.append(error)

        thread = threading.Thread(target=call)
        thread.start()

        def wait():
            thread.join(WAIT_TIMEOUT_S)
            assert outcomes, "the call has no outcome"
            return outcomes[0]

        return wait

    def until_queued(self, function: str = "add", calls: int = 1) -> None:
        """Wait until the router has queued so many calls."""

        def is_queued() -> bool:
            with self.backend.controller() as router:
                return router.functions()[function].queued >= calls

        until(is_queued, f"{calls} calls in the queue")

    def until_free(self, function: str = "add") -> None:
        """Wait until a replica has loaded the function and no call uses it."""

        def is_free() -> bool:
            with self.backend.controller() as router:
                return router.functions()[function].free > 0

        until(is_free, "a free replica")

    def status(self) -> dict[str, Any]:
        return agent_api.send_request(self.state, "status")

    def replicas(self, name: str = "add") -> list[dict[str, Any]]:
        replicas: list[dict[str, Any]] = self.status()["functions"][name]["replicas"]
        return replicas

    def processes(self) -> list[int]:
        """Return all other processes with the state directory in their environment."""
        return processes_with(os.fsencode(self.root))

    def controller(self) -> dict[str, int]:
        """Return the controller's processes by name."""
        try:
            status = self.status()
        except BackendError:
            return {}
        return {"agent": status["pid"], **status["children"]}

    def clear(self) -> None:
        """Remove all functions and sources, for the next test with the same controller."""
        for function in self.backend.functions():
            self.backend.remove(function.name)
        for path in {*self.sources.iterdir()} - {self.root}:
            remove_tree(path)

    def kill_all(self) -> None:
        """Kill all processes."""
        while processes := self.processes():
            for pid in processes:
                kill(pid)

    def is_clean(self) -> bool:
        """Whether no process, socket or scratch directory remains."""
        paths = (self.state.run, self.state.sockets, self.state.controller)
        return not self.processes() and not any(path.exists() for path in paths)


class ForegroundCommand:
    """A `funker` command in the foreground, with its own directories."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._started: list[subprocess.Popen[str]] = []
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")
        }
        self.environ = {
            **inherited,
            "TMPDIR": str(directory / "tmp"),
            "XDG_STATE_HOME": str(directory / "state"),
            "FUNKER_HTTP": "off",
            "GIT_CONFIG_GLOBAL": "/dev/null",
            "PYTHONUNBUFFERED": "1",
        }
        for name in ("tmp", "state"):
            (directory / name).mkdir()

    def write(self, code: str, name: str = "add", file: str = "handler.py") -> Path:
        directory = self.directory / name
        directory.mkdir(exist_ok=True)
        (directory / file).write_text(textwrap.dedent(code))
        return directory

    def run(self, *words: str | Path, **variables: str) -> Finished:
        """Run a command to the end."""
        return Funker(self.environ)(*words, env=variables)

    def start(self, *words: str | Path) -> subprocess.Popen[str]:
        """Start a command, and return when it prints how to call the function."""
        process = self.spawn(*words)
        self.wait_for_stderr("Call it", "in Python")
        return process

    def spawn(self, *words: str | Path) -> subprocess.Popen[str]:
        """Start a command."""
        with (
            (self.directory / "stdout").open("w") as out,
            (self.directory / "stderr").open("w") as err,
        ):
            process = subprocess.Popen(
                [FUNKER, *words],
                env=self.environ,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                text=True,
            )
        self._started.append(process)
        return process

    @property
    def stdout(self) -> str:
        return (self.directory / "stdout").read_text()

    @property
    def stderr(self) -> str:
        return (self.directory / "stderr").read_text()

    def wait_for_stderr(self, *texts: str, times: int = 1) -> None:
        """Wait until the command has printed these texts."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while any(self.stderr.count(text) < times for text in texts):
            assert time.monotonic() < deadline, f"never printed: {texts}\n{self.stderr}"
            time.sleep(0.02)

    def call(self, *words: str) -> Finished:
        """Run the `funker call` that the command has printed."""
        (variable,) = {*re.findall(r"^  (FUNKER_STATE_DIR=\S+) funker call ", self.stderr, re.M)}
        name, _, value = variable.partition("=")
        return self.run("call", *words, **{name: value})

    def wait_for_exit(self, process: subprocess.Popen[str]) -> int:
        """Return the exit code, and check that nothing remains."""
        code = process.wait(WAIT_TIMEOUT_S)
        assert self.is_clean(), (self.processes(), list((self.directory / "tmp").iterdir()))
        return code

    def processes(self) -> list[int]:
        return processes_with(os.fsencode(self.directory / "tmp"))

    def is_clean(self) -> bool:
        """Whether no processes and files remain, except the cache."""
        directories = (self.directory / "tmp", self.directory / "state")
        return not self.processes() and not any(any(path.iterdir()) for path in directories)

    def clear(self) -> None:
        while processes := self.processes():
            for pid in processes:
                kill(pid)
        for process in self._started:
            process.wait()


def kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return


@pytest.fixture
def machine() -> Iterator[Machine]:
    """A backend in a short path: pytest's directories are too long for sockets."""
    with TemporaryMachine() as machine:
        yield machine


class TemporaryMachine:
    def __enter__(self) -> Machine:
        self._directory = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))
        self._machine = Machine(self._directory / "state", self._directory)
        return self._machine

    def __exit__(self, *_: object) -> None:
        machine = self._machine
        try:
            machine.down()
            is_clean = machine.is_clean()
            left = machine.processes()
        finally:
            log = machine.state.agent_log
            print(log.read_text() if log.exists() else "no log")
            machine.kill_all()
            remove_tree(self._directory)
        assert is_clean, f"left behind: {left}"


@pytest.fixture(scope="module")
def shared_controller() -> Iterator[Callable[[], Machine]]:
    """A controller for a file's tests, replaced after a test that ends one of its processes."""
    machine: Machine | None = None
    initial_pids: dict[str, int] = {}
    with contextlib.ExitStack() as cleanup:

        def current() -> Machine:
            nonlocal machine, initial_pids
            if machine is None or machine.controller() != initial_pids:
                cleanup.close()
                machine = cleanup.enter_context(TemporaryMachine())
                machine.up()
                initial_pids = machine.controller()
            return machine

        yield current


@pytest.fixture
def shared_machine(shared_controller: Callable[[], Machine]) -> Iterator[Machine]:
    """A running controller without functions, for tests that ignore its history."""
    machine = shared_controller()
    environ = dict(machine.environ)
    yield machine
    machine.environ.clear()
    machine.environ.update(environ)
    if machine.controller():
        machine.clear()
        created = machine.backend.keys()
        for key in created:
            if not key.for_others:  # keep the gateway's key
                machine.backend.remove_key(key.name)


@pytest.fixture
def running_machine(machine: Machine) -> Machine:
    """A running controller for one test."""
    machine.up()
    return machine


@pytest.fixture
def command() -> Iterator[ForegroundCommand]:
    """Runs `funker run` and `funker dev` in new directories, and kills their processes."""
    directory = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))
    command = ForegroundCommand(directory)
    try:
        yield command
    finally:
        command.clear()
        remove_tree(directory)
