"""The backend of the day: a controller of its own, with a URL."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import docker

from funker.backends.swarm.engine import connect
from tests import engine_guard
from tests.cluster import new_lab
from tests.command_line import FUNKER, Funker
from tests.faults.ground import Ground
from tests.faults.local_ground import LocalGround
from tests.faults.swarm_ground import SwarmGround, share_management
from tests.journeys.conftest import Home
from tests.ports import free_port

#: Seconds before and after a fault whose log is shown.
AROUND_S = 2.0


class Place(Home):
    """The tools of all users, and a key that may call every function."""

    def __init__(self, ground: Ground, environ: dict[str, str]) -> None:
        self.ground, self.backend = ground, ground.backend
        self.environ = {**environ, "FUNKER_BACKEND": ground.backend.name, "FUNKER_LOG": "json"}
        self.funker = Funker(self.environ)
        self.sources = ground.directory / "sources"
        self.sources.mkdir()
        self.funker.ok("up", "--http", str(free_port()))
        self._address = ("127.0.0.1", 0)
        #: Options of `funker deploy` for functions that write into the ledger.
        self.noted: tuple[str, ...] = ("-e", f"LEDGER={ground.seen_at}")
        for mount in ground.settings.get("mounts", ()):
            words = ",".join(f"{name}={value}" for name, value in mount.items())
            self.noted += ("--mount", words)
        self.funker("keys", "rm", "users")  # of an earlier day on the same swarm
        created = self.funker.ok("keys", "create", "users", "--call", "*,funker.jobs")
        self.token = next(word for word in created.stderr.split() if word.startswith("funker_"))

    @property
    def url(self) -> str:  # type: ignore[override]
        host, port = self.address
        return f"http://{host}:{port}"

    @property
    def address(self) -> tuple[str, int]:
        """Return the address of a gateway that listens, like a load balancer."""
        give_up = time.monotonic() + 60
        while True:
            with contextlib.suppress(OSError):
                socket.create_connection(self._address, 1).close()
                return self._address
            assert time.monotonic() < give_up, "no gateway listens"
            host, _, port = self.backend.gateway().rpartition(":")
            self._address = host, int(port or 0)

    def clear(self) -> None:
        """Remove all functions."""
        if left := self.funker("ls", "-q").stdout.split():
            self.funker("rm", "-y", *left)

    def start(self, *words: str | Path) -> subprocess.Popen[str]:
        """Start a command in a process of its own, with its whole output on stdout."""
        return subprocess.Popen(
            [FUNKER, *words],
            env=self.environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def log(self, at: float) -> Iterator[str]:
        """Yield what the controller wrote around this time."""
        for line in self._log(at):
            with contextlib.suppress(ValueError, KeyError):  # a crash of Python or libzmq
                told = json.loads(line[line.index("{") :])  # the engine puts a header before it
                if abs(datetime.fromisoformat(told["time"]).timestamp() - at) < AROUND_S:
                    yield f"{told['time']} {told['process']}: {told['text']}"

    def _log(self, at: float) -> Iterator[str]:
        if isinstance(self.ground, LocalGround):
            yield from self.ground.state.agent_log.read_text(errors="replace").splitlines()
            return
        with contextlib.closing(docker.from_env()) as engine:
            for service in engine.services.list(filters={"name": "funker_"}):
                since = int(at - AROUND_S)
                written = b"".join(service.logs(stdout=True, stderr=True, since=since))
                yield from written.decode(errors="replace").splitlines()


@contextlib.contextmanager
def place(backend: str, nodes: int) -> Iterator[Place]:
    """Start a controller, and remove everything at the end.

    Starts a swarm, too, unless `scripts/lab env` has named one.
    """
    with contextlib.ExitStack() as stack:
        if backend == "swarm":
            if "FUNKER_LAB_NODES" not in os.environ:
                cluster = stack.enter_context(new_lab(nodes=nodes, registry=True))
                os.environ.update(cluster.env)
            if reason := engine_guard.confine(os.environ):
                raise SystemExit(f"day: no swarm to run on: {reason}")
            os.environ["FUNKER_LOG"] = "json"  # for the first `up`, or the second restarts all
            if len(os.environ["FUNKER_LAB_NODES"].split()) >= 3:
                share_management()
            ground: Ground = SwarmGround(connect())
            environ = {**os.environ}
        else:
            engine_guard.confine(os.environ)
            ground = LocalGround()
            environ = ground.environ
        stack.callback(_close, ground)
        there = Place(ground, environ)
        try:
            yield there
        finally:
            there.clear()


def _close(ground: Ground) -> None:
    """Remove the functions and the controller, without the log that tests print."""
    with open(os.devnull, "w") as nothing, contextlib.redirect_stdout(nothing):
        ground.close()
