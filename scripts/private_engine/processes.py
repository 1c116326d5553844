"""Finds and kills the lab's processes.

An engine's own processes (dockerd, containerd, shims) have FUNKER_LAB_NODE in their environment.
Processes in containers don't, but their cgroup is below the node's. Both still hold after a parent
has died.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time
from collections.abc import Iterable
from pathlib import Path

from private_engine.errors import LabError
from private_engine.state import Node, Process

MARK = "FUNKER_LAB_NODE"
CGROUPS = Path("/sys/fs/cgroup")
#: Seconds for killed processes to end. Writing data back to disk takes time.
EXIT_TIMEOUT_S = 30


def identify(pid: int) -> Process | None:
    """Return the process with this ID, or None if no such process runs. Zombies don't count."""
    try:
        # The command's name is in parentheses and may contain any character. No ")" follows it.
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    state = fields[0]
    started = int(fields[19])
    return None if state in "ZX" else Process(pid, started)


def alive(process: Process | None) -> bool:
    return process is not None and identify(process.pid) == process


def of_node(node: Node) -> list[Process]:
    """Return all processes of the node's engine and containers."""
    mark = f"{MARK}={node.directory}".encode()
    matching = []
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            marked = mark in (entry / "environ").read_bytes().split(b"\0")
            contained = f":/{node.cgroup}/" in (entry / "cgroup").read_text()
        except (FileNotFoundError, ProcessLookupError):
            continue
        except PermissionError:
            continue  # some systems hide their first process even from root
        process = identify(int(entry.name)) if marked or contained else None
        if process:
            matching.append(process)
    return matching


def prefer(node: Node, engine: int) -> None:
    """Give the engine and its containers more CPU time than other programs, if possible.

    Linux otherwise gives all containers of a node together the share of a single session.
    """
    settings = {
        Path(f"/proc/{engine}/autogroup"): "-8",
        CGROUPS / "cpu" / node.cgroup / "cpu.shares": "6144",  # cgroup v1
        CGROUPS / node.cgroup / "cpu.weight": "600",
    }
    is_v1 = (CGROUPS / "cpu" / "cpu.shares").exists()
    with contextlib.suppress(OSError):
        (CGROUPS / ("cpu" if is_v1 else "") / node.cgroup).mkdir(exist_ok=True)
    for file, value in settings.items():
        with contextlib.suppress(OSError):
            file.write_text(value)


def kill_node(node: Node) -> None:
    """Kill the node's engine, then its containers. A living engine would restart them."""
    if node.engine is not None:
        kill([node.engine])
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    while left := of_node(node):
        if time.monotonic() > deadline:
            raise LabError(f"processes of {node.name} don't die: {[p.pid for p in left]}")
        # A real node fails at once. So no process may live to report the death of another.
        for process in filter(alive, left):
            with contextlib.suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGSTOP)
        kill(left)
    _remove_cgroups(node)


def kill(processes: Iterable[Process]) -> None:
    """Send SIGKILL, and wait until each process has ended."""
    for process in processes:
        if not alive(process):
            continue
        if not hasattr(os, "pidfd_open"):  # conda's builds of Python
            _kill_by_pid(process)
            continue
        try:
            handle = os.pidfd_open(process.pid)
        except ProcessLookupError:
            continue
        try:
            # The handle always means the same process, so the ID can't be reused after this check.
            if alive(process):
                signal.pidfd_send_signal(handle, signal.SIGKILL)
                select.select([handle], [], [], EXIT_TIMEOUT_S)
        except ProcessLookupError:
            pass  # ended between the check and the signal
        finally:
            os.close(handle)


def _kill_by_pid(process: Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(process.pid, signal.SIGKILL)
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    while alive(process) and time.monotonic() < deadline:
        time.sleep(0.01)


def _remove_cgroups(node: Node) -> None:
    """Remove the node's cgroups: one directory with cgroup v2, one in each hierarchy with v1."""
    for parent in (*CGROUPS.glob(f"*/{node.cgroup}"), CGROUPS / node.cgroup):
        for directory, _, _ in os.walk(parent, topdown=False):
            Path(directory).rmdir()
