"""Failover between router processes, each on its own loopback address: which one is active."""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import zmq

from funker.router.core.takeover import UNREACHABLE_TIMEOUT_S
from tests.integration.router.router_process import key_file
from tests.limits import NEVER_S
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S
from tests.warm_python import Popen

#: A router in a network with three addresses for the router's name. (On loopback, all connections
#: come from the first address.)
PROGRAM = """
import functools, os
from funker.router import server
from funker.router.core import takeover
from funker.router.failover import standby

own, public, control = os.environ["OWN"], int(os.environ["PUBLIC"]), int(os.environ["CONTROL"])
os.environ["FUNKER_LISTEN"] = f"tcp://{own}:{public}"
os.environ["FUNKER_CONTROL"] = f"tcp://{own}:{control}"
standby.CONTROL_PORT = control
standby.Forwarder = functools.partial(standby.Forwarder, own, public)
replies = standby.probe_ports
standby.probe_ports = lambda *args: (reply._replace(local_address=own) for reply in replies(*args))
standby.all_routers = lambda: ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
if "SILENCE_S" in os.environ:
    takeover.UNREACHABLE_TIMEOUT_S = takeover.HUNG_TIMEOUT_S = float(os.environ["SILENCE_S"])
server.main()
"""
ON_STANDBY, SERVING = "this one is on standby", "serving"


class Routers:
    """Starts routers, and reads their output."""

    def __init__(self, directory: Path, environment: Mapping[str, str]) -> None:
        router, client = zmq.curve_keypair(), zmq.curve_keypair()
        keys = key_file(
            directory / "router-key",
            ROUTER_PUBLIC=router[0],
            ROUTER_SECRET=router[1],
            CLIENT_PUBLIC=client[0],
        )
        self._directory = directory
        self._environment = {
            **environment,
            "FUNKER_ROUTERS": "3",
            "FUNKER_ROUTER_KEY_FILE": str(keys),
            "PUBLIC": str(free_port()),
            "CONTROL": str(free_port()),
        }
        self._started: list[subprocess.Popen[str]] = []

    def start(self, number: int, **variables: str) -> Router:
        own = {"OWN": f"127.0.0.{number}", "FUNKER_HANDOUTS": str(self._directory / str(number))}
        process = Popen(
            [sys.executable, "-c", PROGRAM],
            env=self._environment | own | variables,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._started.append(process)
        return Router(process)

    def close(self) -> None:
        for process in self._started:
            process.kill()
            process.wait()


class Router:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stderr is not None
        with self.process.stderr as stderr:
            for line in stderr:
                self._lines.put(line)

    def logs(self, text: str, within: float = SHORT_TIMEOUT_S) -> bool:
        """Return whether the next line has this text; False if no line comes in time."""
        with contextlib.suppress(queue.Empty):
            line = self._lines.get(timeout=within)
            assert text in line
            return True
        return False


@pytest.fixture
def routers(tmp_path: Path, environment: Mapping[str, str]) -> Iterator[Routers]:
    routers = Routers(tmp_path, environment)
    yield routers
    routers.close()


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    """Keep all cores busy with two processes each."""
    command = [sys.executable, "-c", "while True: pass"]
    hogs = [Popen(command) for _ in range(2 * (os.cpu_count() or 1))]
    try:
        yield
    finally:
        for hog in hogs:
            hog.kill()
            hog.wait()


def test_no_standby_takes_over_while_all_cores_are_busy(routers: Routers) -> None:
    first = routers.start(2)
    assert first.logs(SERVING)
    standby = routers.start(3)
    assert standby.logs(ON_STANDBY)
    with busy_cores():
        deadline = time.monotonic() + 2
        while time.monotonic() < deadline:  # each deploy starts a fresh one
            fresh = routers.start(4)
            assert fresh.logs(ON_STANDBY)
            assert not fresh.logs("", within=1)
            fresh.process.terminate()
            assert fresh.process.wait(SHORT_TIMEOUT_S) == 0
        assert not standby.logs("", within=0.1)
        assert first.process.poll() is None


def test_a_standby_replaces_a_dead_router(routers: Routers) -> None:
    first = routers.start(2)
    assert first.logs(SERVING)
    # A closed port is enough: the standbys don't wait as they do for a silent node.
    standbys = [routers.start(number, SILENCE_S=str(NEVER_S)) for number in (3, 4)]
    assert all(standby.logs(ON_STANDBY) for standby in standbys)
    first.process.kill()
    assert standbys[0].logs(SERVING)
    assert not standbys[1].logs("", within=1), "one serves, the other goes on waiting"


def test_of_several_routers_starting_together_one_serves(routers: Routers) -> None:
    first, *others = [routers.start(number) for number in (2, 3, 4)]
    assert first.logs(SERVING)
    assert all(other.logs(ON_STANDBY) for other in others)


def test_a_router_suspended_for_seconds_keeps_serving(routers: Routers) -> None:
    first = routers.start(2)
    assert first.logs(SERVING)
    standby = routers.start(3)
    assert standby.logs(ON_STANDBY)
    first.process.send_signal(signal.SIGSTOP)
    assert routers.start(4).logs(ON_STANDBY), "a new router has never had contact with it"
    assert not standby.logs("", within=UNREACHABLE_TIMEOUT_S + 2)
    first.process.send_signal(signal.SIGCONT)
