"""Replicas as real processes on loopback, under a process manager, and raw peers for them.

All processes of a test have a token in their environment. After the test, no process with the token
may still run.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import queue
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest
import zmq

import funker
from funker.client.transport import pool
from funker.client.transport.direct import Direct
from funker.client.transport.threaded import Routed
from funker.protocol.messages import Call, Message, Ping, Pong, decode, encode
from funker.util.redaction import is_credential_name, passwords_in
from tests import processes, warm_python
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S

ROOT = Path(__file__).resolve().parents[2]
#: A missing state directory, so that tests don't find the user's router.
MISSING_STATE_DIR = "/nonexistent"

#: The module `reporting`, with which handlers report their progress to the test.
REPORTING_MODULE = """
import os, socket

def report(text):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(str(text).encode(), ("127.0.0.1", int(os.environ["FUNKER_TEST_REPORT_PORT"])))
"""


class Exited(NamedTuple):
    """An exited replica: its process ID and its exit status (negative: a signal)."""

    pid: int
    status: int


class HandlerReports:
    """Receives the handlers' reports, in order. Handlers use `from reporting import report`."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self._socket.settimeout(SHORT_TIMEOUT_S)
        self.port: int = self._socket.getsockname()[1]

    def wait(self) -> str:
        return self._socket.recv(65536).decode()

    def close(self) -> None:
        self._socket.close()


class SupervisedReplica:
    """A replica under a process manager, which restarts the replica after each exit."""

    def __init__(
        self, name: str, command: list[str], directory: Path, port: int, env: Mapping[str, str]
    ) -> None:
        self.name = name
        self.directory = directory
        self.port = port
        self.address = f"127.0.0.1:{port}"
        self.exits: queue.Queue[Exited] = queue.Queue()
        self._command = command
        self._env = env
        self._starting = threading.Lock()
        self._stopping = False
        self.restarts = True
        self._process: subprocess.Popen[bytes]
        self._start()
        self._supervisor = threading.Thread(target=self._supervise)
        self._supervisor.start()

    def __call__(self, value=None, /, **kwargs):
        """Call the function with a long deadline, and with keywords or a single value."""
        function = self.function()
        return function(**kwargs) if value is None else function(value)

    def function(self, **options) -> funker.Function:
        options = {"address": self.address, "deadline": SHORT_TIMEOUT_S, **options}
        return funker.function(self.name, **options)

    @property
    def main_pid(self) -> int:
        with self._starting:
            return self._process.pid

    @property
    def worker_pid(self) -> int:
        (worker,) = _children(self.main_pid)
        return worker

    def has_worker(self, worker: int) -> bool:
        return worker in _children(self.main_pid)

    def next_exit(self) -> Exited:
        """Return the next exit, and wait for it if necessary."""
        return self.exits.get(timeout=SHORT_TIMEOUT_S)

    def stdout(self) -> str:
        return (self.directory / "stdout").read_text(errors="replace")

    def stderr(self) -> str:
        return (self.directory / "stderr").read_text(errors="replace")

    def stop(self) -> None:
        with self._starting:
            self._stopping = True
            if self._process.returncode is None:  # not reaped, so no other process has this ID
                os.killpg(self._process.pid, signal.SIGKILL)
        self._supervisor.join(SHORT_TIMEOUT_S)
        assert not self._supervisor.is_alive()
        print(f"--- {self.name} wrote\n{self.stdout()[-4000:]}\n{self.stderr()[-4000:]}")

    def _start(self) -> None:
        with (
            (self.directory / "stdout").open("ab") as stdout,
            (self.directory / "stderr").open("ab") as stderr,
        ):
            self._process = warm_python.Popen(
                self._command,
                cwd=self.directory,
                env=self._env,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                start_new_session=True,
            )

    def _supervise(self) -> None:
        while True:
            process = self._process
            # Reap the process only with the lock: `stop` may be about to send a signal to this ID.
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            with self._starting:
                self.exits.put(Exited(process.pid, process.wait()))
                if self._stopping or not self.restarts:
                    return
                self._start()


class Peer:
    """A raw DEALER socket to a replica. Sends what callers send, and what no caller should."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], replica: SupervisedReplica) -> None:
        self._function = replica.name
        self._pings = 0
        self.socket = context.socket(zmq.DEALER)
        self.socket.setsockopt(zmq.RECONNECT_IVL, 5)
        self.socket.connect(f"tcp://{replica.address}")

    def send(self, message: Message) -> None:
        self.socket.send_multipart(encode(message))

    def receive(self, *kinds: type[Message]):
        """Return the next message, of one of `kinds` if given."""
        deadline = time.monotonic() + SHORT_TIMEOUT_S
        while self.socket.poll(max(0, int((deadline - time.monotonic()) * 1000))):
            message = decode(self.socket.recv_multipart())
            if not kinds or isinstance(message, kinds):
                return message
        raise TimeoutError(f"no {' or '.join(kind.kind for kind in kinds) or 'message'}")

    def receives_nothing(self, seconds: float) -> bool:
        """Return whether no message arrives within `seconds`."""
        return not self.socket.poll(int(seconds * 1000))

    def wait_for_state(self, *states: str) -> Pong:
        """Wait until the replica is in one of these states, and return its PONG."""
        deadline, state = time.monotonic() + SHORT_TIMEOUT_S, "silent"
        while time.monotonic() < deadline:
            self._pings += 1
            self.send(Ping(number=self._pings, function=self._function))
            # A PING to a process that has just ended is lost.
            while self.socket.poll(100):
                match decode(self.socket.recv_multipart()):
                    case Pong(number=self._pings) as pong if pong.state in states:
                        return pong
                    case Pong(number=self._pings, state=state):
                        break
            self.socket.poll(5)
        raise TimeoutError(f"the replica is {state}, not {' or '.join(states)}")

    def call(self, body: bytes | None = b"{}", **fields) -> Call:
        """Wait until the replica is idle, then send a CALL and return it."""
        session = self.wait_for_state("idle").session
        fields = {"id": secrets.token_hex(16), "session": session, **fields}
        call = Call(**{"function": self._function, "body": body, **fields})
        self.send(call)
        return call

    def close(self) -> None:
        self.socket.close(linger=0)


def _children(pid: int) -> list[int]:
    # /proc/PID/task/…/children may lack some children while others start or end (proc(5)).
    return [child for child, parent in _parents() if parent == pid]


def _parents() -> Iterator[tuple[int, int]]:
    """Yield each process with its parent."""
    for directory in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has just ended
            # The name, in parentheses, may contain spaces and parentheses.
            stat = (directory / "stat").read_text().rpartition(")")[2].split()
            yield int(directory.name), int(stat[1])


def call_while_signalling(replicas, signal_number, call):
    """Make 40 calls while the replicas get a signal in turn, and return the results.

    Each result triggers the next signal, so that calls get through on slow machines, too.
    """
    completed, is_done = threading.Semaphore(0), threading.Event()

    def send():
        for replica in itertools.cycle(replicas):
            completed.acquire()
            if is_done.is_set():
                return
            with contextlib.suppress(ProcessLookupError):
                os.kill(replica.main_pid, signal_number)

    def call_and_count(n):
        result = call(n)
        completed.release()
        return result

    with ThreadPoolExecutor(9) as threads:
        sending = threads.submit(send)
        try:
            return list(threads.map(call_and_count, range(40)))
        finally:
            is_done.set()
            completed.release()
            sending.result()


@pytest.fixture
def is_gone() -> Callable[[int], bool]:
    """Wait for the end of a process, not necessarily a child: is_gone(pid)."""
    return processes.is_gone


@pytest.fixture
def environment(reports: HandlerReports) -> Iterator[dict[str, str]]:
    """The environment for the test's processes, which must end with the test."""
    token = secrets.token_hex(8)
    yield _environment(token, reports)
    _assert_no_process_remains(token)


@pytest.fixture(scope="module")
def shared_environment(shared_reports: HandlerReports) -> Iterator[dict[str, str]]:
    """The environment for processes of a whole file."""
    token = secrets.token_hex(8)
    yield _environment(token, shared_reports)
    _assert_no_process_remains(token)


def _environment(token: str, reports: HandlerReports) -> dict[str, str]:
    # A replica would mask this machine's credentials, and for that log only whole lines.
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not (name.startswith("FUNKER_") or is_credential_name(name) or any(passwords_in(value)))
    }
    path = os.pathsep.join([str(ROOT), str(ROOT / "runtime" / "python")])
    return {
        **inherited,
        processes.TOKEN: token,
        "FUNKER_TEST_REPORT_PORT": str(reports.port),
        "FUNKER_STATE_DIR": MISSING_STATE_DIR,
        "FUNKER_LOG": "plain",
        "PYTHONPATH": path,
    }


def _assert_no_process_remains(token: str) -> None:
    survivors = [pid for pid in processes.processes_with_token(token) if not processes.is_gone(pid)]
    statuses = [Path(f"/proc/{pid}/stat").read_text() for pid in survivors]  # state and parent
    for pid in survivors:
        os.kill(pid, signal.SIGKILL)
    assert not survivors, f"the test has left processes running: {statuses}"


@pytest.fixture
def reports() -> Iterator[HandlerReports]:
    reports = HandlerReports()
    yield reports
    reports.close()


@pytest.fixture(scope="module")
def shared_reports() -> Iterator[HandlerReports]:
    reports = HandlerReports()
    yield reports
    reports.close()


@pytest.fixture
def start_replica(
    tmp_path: Path, environment: dict[str, str]
) -> Iterator[Callable[..., SupervisedReplica]]:
    """Start a supervised replica: start_replica(code, name=…, command=…, **variables).

    `variables` are environment variables: FUNKER_TIMEOUT="1s".
    """
    with _replica_starter(tmp_path, environment) as start:
        yield start


@pytest.fixture
def start_unisolated(
    start_replica: Callable[..., SupervisedReplica],
) -> Callable[..., SupervisedReplica]:
    """As `start_replica`, with `isolation: none`: one process handles all calls."""
    return functools.partial(start_replica, FUNKER_ISOLATION="none")


@pytest.fixture(scope="module")
def start_module_replica(
    tmp_path_factory: pytest.TempPathFactory, shared_environment: dict[str, str]
) -> Iterator[Callable[..., SupervisedReplica]]:
    """As `start_replica`, for all tests of a file."""
    with _replica_starter(tmp_path_factory.mktemp("served"), shared_environment) as start:
        yield start


@contextlib.contextmanager
def _replica_starter(
    root: Path, environment: dict[str, str]
) -> Iterator[Callable[..., SupervisedReplica]]:
    started: list[SupervisedReplica] = []
    # Killed replicas can't remove their calls' directories. Not below `root`, whose path is too
    # long for Unix sockets.
    temporary = tempfile.TemporaryDirectory(prefix="fs-", ignore_cleanup_errors=True)

    def start(
        code: str,
        *,
        name: str = "echo",
        file: str = "handler.py",
        command: list[str] | None = None,
        **variables: str,
    ) -> SupervisedReplica:
        directory = root / f"{name}-{len(started)}"
        directory.mkdir()
        (directory / file).write_text(textwrap.dedent(code))
        (directory / "reporting.py").write_text(REPORTING_MODULE)
        port = free_port()
        own = {
            "FUNKER_FUNCTION": name,
            "FUNKER_LISTEN": f"tcp://127.0.0.1:{port}",
            "TMPDIR": temporary.name,
            "FUNKER_PRELOAD": "True",  # for `process`, unless a test sets it to ""
        }
        env = {k: v for k, v in {**environment, **own, **variables}.items() if v}
        command = command or [sys.executable, "-m", "funker_runtime"]
        started.append(SupervisedReplica(name, command, directory, port, env))
        return started[-1]

    try:
        yield start
    finally:
        for replica in started:
            replica.stop()
        temporary.cleanup()


@pytest.fixture
def connect_peer() -> Iterator[Callable[[SupervisedReplica], Peer]]:
    """Connect a raw peer: connect_peer(replica)."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    connected: list[Peer] = []

    def connect(replica: SupervisedReplica) -> Peer:
        connected.append(Peer(context, replica))
        return connected[-1]

    yield connect
    for peer in connected:
        peer.close()
    context.term()


@pytest.fixture(autouse=True)
def _no_router(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FUNKER_STATE_DIR", MISSING_STATE_DIR)


@pytest.fixture(autouse=True)
def _close_clients() -> Iterator[None]:
    """Close the client's transports after each test. Normally they last as long as the process."""
    yield
    instances = list(pool._instances.values())
    pool._instances.clear()
    for threads in (instance for instance in instances if isinstance(instance, ThreadPoolExecutor)):
        threads.shutdown()
    for transport in (instance for instance in instances if isinstance(instance, Direct | Routed)):
        transport.close()
