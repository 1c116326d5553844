"""Monitors `funker ls` and the controller's processes throughout the soak test."""

from __future__ import annotations

import contextlib
import json
import time
from pathlib import Path

from benchmarks.programs.usage import usage
from funker.protocol.key_files import CONTROL_PORT
from tests.faults import processes
from tests.faults.ground import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.swarm_ground import MARK
from tests.journeys.day.growth import ENGINES, SLACK
from tests.journeys.day.ledger import Listing, Usage
from tests.journeys.day.user import User

CONTROLLER = (ROUTER, RECONCILER, JOBS, GATEWAY, AGENT)


class Watcher(User):
    """Takes part in every day."""

    every = 10.0
    has_fixed_rate = True

    def turn(self) -> None:
        with self.promise(runs=None) as promise:
            functions = json.loads(self.run("ls", "-o", "json"))
            self.day.listings.append(Listing(promise.at, time.time(), functions))
        if self.day.listings:
            self._measure(len(self.day.listings[-1].functions))

    def _measure(self, deployed: int) -> None:
        there = self.day.place.ground.processes()
        functions = {process.variables.get("FUNKER_FUNCTION") for process in there.values()}
        replicas = sum(len(processes.fronts(there, name)) for name in functions if name)
        for module in (*CONTROLLER, *ENGINES):
            for process in processes.running(there, module):
                if process.words[0].endswith(("tini", "docker-init")):
                    continue
                share = _containers(process, there) if module in ENGINES else replicas
                held = {**usage([process.pid]), **_threads_and_disk(process.pid)}
                if held["processes"]:  # otherwise the process has just ended
                    amounts = {resource: held[resource] for resource in SLACK}
                    is_standby = module == ROUTER and _is_standby(process)
                    self.day.usage.append(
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


def _containers(engine: processes.Process, there: dict[int, processes.Process]) -> int:
    """Count the containers on an engine's node. Each has a shim."""
    return sum(
        "containerd-shim" in process.words[0]
        and process.variables.get(MARK) == engine.variables[MARK]
        for process in there.values()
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
