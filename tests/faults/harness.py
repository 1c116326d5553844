"""A backend under fault injection, with a running controller.

The tests kill processes of this machine. `local_harness` and `swarm_harness` implement the
differences between the backends.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from funker.backends.base import Backend
from funker.backends.local.process import remove_tree
from funker.backends.models import PreparedImage
from funker.images.source.reader import read_source
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import FunctionSpec
from tests.faults import kinds, ledger, processes
from tests.faults.processes import Process
from tests.faults.schedule import KINDS
from tests.waiting import WAIT_TIMEOUT_S

HERE = Path(__file__).parent
PROGRAM, LOAD = HERE / "program", HERE / "load.py"
ROUTER, RECONCILER, JOBS = "funker.router", "funker.reconciler", "funker.jobs"
GATEWAY, AGENT = "funker.gateway", "funker.backends.local.agent"
CGROUPS = Path("/sys/fs/cgroup")

#: Selects the processes that may be killed.
Find = Callable[[dict[int, Process]], list[Process]]


class Harness(ABC):
    """A backend under fault injection, with its own ledger."""

    #: Seconds that a call takes, and the number of callers. Two cores can't do more.
    takes = (0.01, 2.0)
    callers = 8
    #: The longest pause of a caller between two calls, in seconds.
    pause = 0.2
    replicas = 5
    #: Callers make at least this many calls per second.
    rate = 5.0
    #: The kind of fault that `stop_engine` injects.
    engine_fault = kinds.ENGINE

    def __init__(self, backend: Backend) -> None:
        self.backend = backend
        self.directory = Path(tempfile.mkdtemp(prefix="ff-", dir="/tmp"))
        self.directory.chmod(0o777)
        self._prepared: dict[str, PreparedImage] = {}
        self._load = str(shutil.copy(LOAD, self.directory))
        self.clear_ledger()

    # The ledger

    def clear_ledger(self) -> None:
        """Empty the ledger, and let users in containers write to the files."""
        (self.directory / "enough").unlink(missing_ok=True)
        for name in (ledger.CALLS, ledger.RUNS):
            file = self.directory / name
            file.write_text("")
            file.chmod(0o666)

    def ledger(self) -> ledger.Ledger:
        return ledger.read(self.directory)

    # Functions and callers

    def deploy(self, name: str, **spec) -> None:
        """Deploy `program` under this name.

        A new `generation` makes a new version. `ledger` is another directory for the function's
        events, and `source` another program.
        """
        if source := spec.pop("source", None):
            self._prepared[name] = self.backend.prepare(source)
        if name not in self._prepared:
            self._prepared[name] = self._prepare(name)
        prepared = self._prepared[name]
        ledger_path = str(spec.pop("ledger", self.ledger_path))
        variables = {"LEDGER": ledger_path, "GENERATION": str(spec.pop("generation", 0))}
        fields = {**self.settings, **spec, "name": name, "env": variables}
        fields |= {"image": prepared.image, "image_name": prepared.image_name}
        self.backend.deploy(FunctionSpec(**fields, platform=prepared.platform))

    def _prepare(self, name: str) -> PreparedImage:
        return self.backend.prepare(read_source(PROGRAM, name=name))

    @property
    def settings(self) -> dict[str, Any]:
        """Fields that every function's spec needs on this backend."""
        return {}

    @property
    def ledger_path(self) -> str:
        """The path of the ledger's directory for functions and callers."""
        return str(self.directory)

    @abstractmethod
    def start_callers(self, workload: dict[str, Any]) -> None:
        """Start callers with a workload for `load.Callers`."""

    @abstractmethod
    def gateway(self) -> AbstractContextManager[str]:
        """Run a gateway, and give its address for the callers, as `HOST:PORT`."""

    @abstractmethod
    def cpu_priority(self) -> AbstractContextManager[None]:
        """Give callers, replicas and the running controller more CPU time than other tests."""

    @abstractmethod
    def callers_output(self) -> str | None:
        """Return the callers' output, or None while the callers run."""

    def workload(self, names: Iterable[tuple[str, bool]], **more) -> dict[str, Any]:
        """Return a workload for `start_callers`.

        `names` has the name of each function, and whether its calls are idempotent.
        """
        return {
            "directory": self.ledger_path,
            "functions": [{"name": name, "idempotent": idempotent} for name, idempotent in names],
            "callers": self.callers,
            "takes": self.takes,
            "pause": self.pause,
            "deadline": WAIT_TIMEOUT_S - 10,
            "seed": 0,
            **more,
        }

    def stop_callers(self) -> None:
        """Tell the callers to start no more calls."""
        (self.directory / "enough").touch()

    def wait_for_callers(self, seconds: float) -> None:
        """Wait at most `seconds` until the callers have all outcomes."""
        deadline = time.monotonic() + seconds
        while not self.callers_are_done():
            ended = self.callers_output()
            assert ended is None or self.callers_are_done(), f"the callers failed: {ended}"
            assert time.monotonic() < deadline, "the callers haven't finished"
            threading.Event().wait(0.1)

    def calls_made(self) -> int:
        """Count the calls that the callers have started."""
        return (self.directory / ledger.CALLS).read_bytes().count(b'{"what": "operation"')

    def callers_are_done(self) -> bool:
        """Return whether the callers have made all calls and recorded all outcomes."""
        with (self.directory / ledger.CALLS).open("rb") as calls:
            size = calls.seek(0, os.SEEK_END)
            calls.seek(max(0, size - 200))
            return b'{"what": "end"' in calls.read()

    # Faults

    @property
    def kinds(self) -> Sequence[str]:
        """The kinds of faults that this backend supports."""
        return KINDS

    @abstractmethod
    def processes(self, node: str = "") -> dict[int, Process]:
        """Return the processes of the controller and the replicas, on one node or on all nodes."""

    def main_process(self, function: str, pick: float) -> Process:
        return self._pick_process(lambda running: processes.main_processes(running, function), pick)

    def worker(self, function: str, pick: float) -> Process:
        return self._pick_process(
            lambda running: processes.workers(running, processes.main_processes(running, function)),
            pick,
        )

    def kill(self, victim: Callable[[], Process]) -> Process:
        """Kill the process that `victim()` returns, or the next if the process has just ended."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not processes.kill(process := victim()):
            assert time.monotonic() < deadline
        return process

    def kill_module(self, module: str) -> Process:
        return self.kill(lambda: self.process_of(module))

    def process_of(self, module: str, parent: int | None = None) -> Process:
        def find(running: dict[int, Process]) -> list[Process]:
            found = processes.running(running, module)
            return [process for process in found if parent in (None, process.parent)]

        return self._pick_process(find, 0.0)

    def kill_modules(self, *modules: str) -> int:
        """Kill all running processes of these modules. Return their number."""
        running = self.processes()
        victims = [process for module in modules for process in processes.running(running, module)]
        processes.kill(*victims)
        return len(victims)

    def _pick_process(self, find: Find, pick: float) -> Process:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not (candidates := find(self.processes())):
            assert time.monotonic() < deadline, "there is nothing to kill"
            threading.Event().wait(0.05)
        return candidates[min(int(pick * len(candidates)), len(candidates) - 1)]

    @abstractmethod
    def keep_down(self, seconds: float, *modules: str) -> None:
        """Kill these parts of the controller, and keep them down for this many seconds."""

    @abstractmethod
    def stop_engine(self, seconds: float) -> None:
        """Let nothing start replicas or the controller for this many seconds."""

    def stop_database(self, seconds: float) -> None:
        """Crash the jobs database, and start it again after this many seconds."""
        raise NotImplementedError("the jobs are in a file")

    def node(self, pick: float) -> str:
        """Pick one of the nodes that may be cut off."""
        raise NotImplementedError("there is one node alone")

    def partition(self, node: str, seconds: float) -> float:
        """Cut this node off from all others for this many seconds. Return the cut's Unix time."""
        raise NotImplementedError("there is one node alone")

    @abstractmethod
    def stop_a_replica(self, function: str) -> None:
        """Ask one replica to stop, without telling the controller."""

    # Status

    def status(self, name: str) -> FunctionStatus:
        """Return the router's status of a function."""
        return self.router_status().functions.get(name, FunctionStatus())

    def router_status(self) -> RouterStatus:
        with self.backend.controller() as controller:
            return RouterStatus.from_json(controller.query("status"))

    def wait_for_status(self, name: str, **counts: int) -> None:
        """Wait until the router's counts for a function match: free=3."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while True:
            status = self.status(name)
            if {key: getattr(status, key) for key in counts} == counts:
                return
            assert time.monotonic() < deadline, f"{name} never reached {counts}: {status}"
            threading.Event().wait(0.05)

    def wait_until_idle(self, name: str) -> None:
        """Wait until all wanted replicas of a function are free and no call waits."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while True:
            wanted = self.backend.find(name).wanted  # the autoscaler may lower this number
            status = self.status(name)
            if (status.queued, status.busy, status.free) == (0, 0, wanted):
                return
            assert time.monotonic() < deadline, f"{name} should have {wanted} replicas: {status}"
            threading.Event().wait(0.2)

    def wait_for_events(self, what: str, count: int) -> None:
        """Wait until the ledger has this many records in its list `what`."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while (seen := len(getattr(self.ledger(), what))) < count:
            assert time.monotonic() < deadline, f"{seen} of {count} {what}"
            threading.Event().wait(0.02)

    def close(self) -> None:
        remove_tree(self.directory)


def python(*words: str) -> list[str]:
    return [sys.executable, "-W", "error", *words]


def as_argument(workload: dict[str, Any]) -> str:
    return json.dumps(workload)
