"""The local backend under fault injection, with its own state directory."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from funker.backends.local import agent_api
from funker.backends.local.backend import Local
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from tests.faults import processes
from tests.faults.harness import CGROUPS, Harness, as_argument, python
from tests.faults.kinds import AGENT_OUTAGE, DATABASE
from tests.faults.processes import Process
from tests.faults.schedule import KINDS
from tests.ports import free_port
from tests.postgres import Postgres
from tests.waiting import until

#: The share of 16 sessions, which is about as many as three other tests keep busy.
CPU_SHARES = 16 * 1024


class LocalHarness(Harness):
    engine_fault = AGENT_OUTAGE

    def __init__(self, postgres: Postgres | None = None) -> None:
        """With `postgres`, the jobs are in a new database of this server."""
        self._postgres = postgres
        # A short path, because pytest's directories have paths that are too long for sockets.
        self._root = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))
        self.state = StateDirectory(self._root / "state")
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")
        }
        self.environ = {**inherited, "FUNKER_STATE_DIR": str(self.state.root)}
        if postgres is not None:
            self.environ["FUNKER_STORE"] = postgres.database()
        super().__init__(Local(self.environ))
        self._callers: subprocess.Popen[str] | None = None
        self.backend.up({"FUNKER_HTTP": "off"})

    def start_callers(self, workload: dict[str, Any]) -> None:
        self._discard_callers()
        self._callers = subprocess.Popen(
            python(self._load, as_argument(workload)),
            env=self.environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,  # the load may run several processes
        )

    @contextlib.contextmanager
    def gateway(self) -> Iterator[str]:
        """One process, because each needs its own 100 calls a second to request a lease."""
        address = f"127.0.0.1:{free_port()}"
        self.backend.up({"FUNKER_HTTP": address, "FUNKER_GATEWAY_PROCESSES": "1"})
        try:
            yield address
        finally:
            self.backend.up({"FUNKER_HTTP": "off"})

    @contextlib.contextmanager
    def cpu_priority(self) -> Iterator[None]:
        """Needs root and cgroup v1. With v2, the processes would have to leave systemd's groups."""
        own = re.search(r"[:,]cpu(?:,.*)?:/(.*)", Path("/proc/self/cgroup").read_text())
        if not own or not os.access(parent := CGROUPS / "cpu" / own[1], os.W_OK):
            yield
            return
        group = Path(tempfile.mkdtemp(prefix="funker-test-", dir=parent))
        try:
            (group / "cpu.shares").write_text(str(CPU_SHARES))
            _move_to(group, [os.getpid(), *self.processes()])  # new processes inherit the group
            yield
        finally:
            until(lambda: _try_to_remove(group), f"the removal of {group}")

    def callers_output(self) -> str | None:
        assert self._callers is not None
        if self._callers.poll() is None or self._callers.stdout is None:
            return None
        return self._callers.stdout.read()

    def processes(self, node: str = "") -> dict[int, Process]:  # noqa: ARG002 - there is one
        root = str(self.state.root)
        return {
            pid: process
            for pid, process in processes.all_processes().items()
            if any(root in value for value in process.variables.values())
            and (self._callers is None or self._callers.pid not in (pid, process.parent))
        }

    def keep_down(self, seconds: float, *modules: str) -> None:
        """Kill the modules again and again, because the agent restarts them at once.

        The agent waits longer before each restart, so the outage takes some seconds longer than
        `seconds`.
        """
        ends_at = time.monotonic() + seconds
        names = [module.rpartition(".")[2] for module in modules]
        while time.monotonic() < ends_at:
            children = agent_api.send_request(self.state, "status")["children"]
            for pid in filter(None, map(children.get, names)):
                with contextlib.suppress(ProcessLookupError):  # the agent hasn't noticed yet
                    os.kill(pid, signal.SIGKILL)
            time.sleep(0.02)

    def stop_engine(self, seconds: float) -> None:
        """Kill the agent, which also ends idle replicas and the router. Then run `up` again."""
        pid = int(agent_api.send_request(self.state, "status")["pid"])
        self.kill(lambda: self.processes()[pid])
        time.sleep(seconds)
        self.backend.up({"FUNKER_HTTP": "off"})

    @property
    def kinds(self) -> Sequence[str]:
        return (*KINDS, DATABASE) if self._postgres else KINDS

    def stop_database(self, seconds: float) -> None:
        assert self._postgres is not None
        self._postgres.stop("immediate")
        time.sleep(seconds)
        self._postgres.start()

    def stop_a_replica(self, function: str) -> None:
        """Send SIGTERM to a replica, like the agent."""
        while True:
            with contextlib.suppress(ProcessLookupError):  # the replica has just ended by itself
                os.kill(self.main_process(function, 0.0).pid, signal.SIGTERM)
                return

    def _discard_callers(self) -> None:
        if self._callers is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._callers.pid, signal.SIGKILL)
            self._callers.communicate()
            self._callers = None

    def close(self) -> None:
        try:
            self.backend.down()
            left = self.processes()
        finally:
            self._discard_callers()
            log = self.state.agent_log
            print(log.read_text()[-20_000:] if log.exists() else "no log of the agent")
            while remaining := self.processes():
                for process in remaining.values():
                    processes.kill(process)
            remove_tree(self._root)
            super().close()
        assert not left, f"left running: {left}"


def _move_to(cgroup: Path, pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            (cgroup / "cgroup.procs").write_text(str(pid))


def _try_to_remove(cgroup: Path) -> bool:
    _move_to(cgroup.parent, map(int, (cgroup / "cgroup.procs").read_text().split()))
    with contextlib.suppress(OSError):  # a process has just started another one, or is exiting
        cgroup.rmdir()
    return not cgroup.exists()
