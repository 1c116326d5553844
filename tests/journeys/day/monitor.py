"""Monitors `funker ls` and the controller's processes throughout the soak test."""

from __future__ import annotations

import contextlib
import json
import time
from pathlib import Path

from benchmarks.programs.usage import usage
from funker.protocol.key_files import CONTROL_PORT
from tests.faults import processes
from tests.faults.harness import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.judge.leaks import ENGINES, SAMPLE_INTERVAL_S, SLACK
from tests.faults.ledger import Listing, Usage
from tests.faults.swarm_harness import NODE_VARIABLE
from tests.journeys.day.user import User

CONTROLLER = (ROUTER, RECONCILER, JOBS, GATEWAY, AGENT)


class StatusMonitor(User):
    """Records the output of `funker ls`. Takes part in every run."""

    interval_s = 10.0
    has_fixed_rate = True

    def step(self) -> None:
        with self.operation(runs=0) as operation:
            functions = json.loads(self.run("ls", "-o", "json"))
            self.soak.ledger.listings.append(Listing(operation.at, time.time(), functions))


class ResourceMonitor(User):
    """Records what the controller's processes and the engines hold. Takes part in every run."""

    interval_s = SAMPLE_INTERVAL_S
    has_fixed_rate = True
    callers = 0

    def step(self) -> None:
        if listings := self.soak.ledger.listings:
            self._measure(len(listings[-1].functions))

    def _measure(self, deployed: int) -> None:
        running = self.soak.deployment.harness.processes()
        functions = {process.variables.get("FUNKER_FUNCTION") for process in running.values()}
        replicas = sum(len(processes.main_processes(running, name)) for name in functions if name)
        for module in (*CONTROLLER, *ENGINES):
            for process in processes.running(running, module):
                if process.words[0].endswith(("tini", "docker-init")):
                    continue
                share = _containers(process, running) if module in ENGINES else replicas
                held = {**usage([process.pid]), **_threads_and_disk(process.pid)}
                if held["processes"]:  # otherwise the process has just ended
                    amounts = {resource: held[resource] for resource in SLACK}
                    is_standby = module == ROUTER and _is_standby(process)
                    self.soak.ledger.usage.append(
                        Usage(
                            time.time(), module, process.pid, share, amounts, deployed, is_standby
                        )
                    )


def _is_standby(router: processes.Process) -> bool:
    """Whether the router is one of several, and hasn't opened the active router's control port."""
    if int(router.variables.get("FUNKER_ROUTERS", "1")) == 1:
        return False
    try:
        _, *sockets = Path(f"/proc/{router.pid}/net/tcp").read_text().splitlines()
    except OSError:  # the process has just ended
        return False
    return not any(line.split()[1].endswith(f":{CONTROL_PORT:04X}") for line in sockets)


def _containers(engine: processes.Process, running: dict[int, processes.Process]) -> int:
    """Count the containers on an engine's node. Each has a shim."""
    return sum(
        "containerd-shim" in process.words[0]
        and process.variables.get(NODE_VARIABLE) == engine.variables[NODE_VARIABLE]
        for process in running.values()
    )


def _threads_and_disk(pid: int) -> dict[str, float]:
    """Count threads, and the size of open files in MB, deleted files included."""
    threads, size = 0, 0
    with contextlib.suppress(OSError):  # the process has just ended
        threads = len([*Path(f"/proc/{pid}/task").iterdir()])
        for file in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                size += file.stat().st_blocks * 512
    return {"threads": threads, "disk": size / (1 << 20)}
