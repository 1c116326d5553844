"""Finds and kills processes with /proc. As root, this includes processes in containers."""

from __future__ import annotations

import contextlib
import os
import select
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from funker.util import linux_calls

#: Seconds to wait for the end of a killed process.
EXIT_TIMEOUT_S = 10


@dataclass(frozen=True, order=True)
class Process:
    pid: int
    parent: int
    words: tuple[str, ...]
    variables: dict[str, str] = field(hash=False)


def all_processes() -> dict[int, Process]:
    """Return all readable processes by ID, without zombies."""
    processes_by_pid = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            with contextlib.suppress(OSError):  # ended, or not readable for this user
                process = _read_process(int(entry.name))
                if process.words:
                    processes_by_pid[process.pid] = process
    return processes_by_pid


def with_descendants(processes: dict[int, Process], roots: set[int]) -> dict[int, Process]:
    """Return these roots and all their descendants."""
    return {pid: each for pid, each in processes.items() if roots & set(_ancestors(processes, pid))}


def _ancestors(processes: dict[int, Process], pid: int) -> Iterator[int]:
    while pid in processes:
        yield pid
        pid = processes[pid].parent


def main_processes(processes: dict[int, Process], function: str) -> list[Process]:
    """Return the first process of each of the function's replicas, except `tini`."""
    own = {
        pid: process
        for pid, process in processes.items()
        if process.variables.get("FUNKER_FUNCTION") == function
        and not process.words[0].endswith("tini")
    }
    return sorted(process for process in own.values() if process.parent not in own)


def workers(processes: dict[int, Process], main_processes: list[Process]) -> list[Process]:
    """Return all descendants of these main processes.

    With `isolation: process`, this includes the process that forks workers.
    """
    roots = {main_process.pid for main_process in main_processes}
    return sorted(set(with_descendants(processes, roots).values()) - set(main_processes))


def running(processes: dict[int, Process], module: str) -> list[Process]:
    """Return the processes that run a module: `funker.router`."""
    return sorted(process for process in processes.values() if module in process.words)


def kill(*victims: Process) -> bool:
    """Send SIGKILL and wait for the end of all. Return whether all were still there."""
    with contextlib.ExitStack() as cleanup:
        # First, because the end of one may begin that of another, whose sockets close only later.
        handles = [handle for process in victims if (handle := _open(process, cleanup)) is not None]
        for handle in handles:
            with contextlib.suppress(ProcessLookupError):
                linux_calls.pidfd_send_signal(handle, signal.SIGKILL)
        ended = [handle for handle in handles if select.select([handle], [], [], EXIT_TIMEOUT_S)[0]]
        return len(ended) == len(victims)


def _open(process: Process, cleanup: contextlib.ExitStack) -> int | None:
    """Return a handle that always means this process. None if the process is gone."""
    try:
        handle = linux_calls.pidfd_open(process.pid)
        cleanup.callback(os.close, handle)
        # The ID may already belong to a new process.
        return handle if _read_process(process.pid) == process else None
    except OSError:
        return None


def _read_process(pid: int) -> Process:
    directory = Path(f"/proc/{pid}")
    # The process's name, in parentheses, may contain spaces and parentheses.
    parent = int((directory / "stat").read_text().rpartition(")")[2].split()[1])
    words = [word for word in (directory / "cmdline").read_bytes().split(b"\0") if word]
    pairs = (pair.partition(b"=") for pair in (directory / "environ").read_bytes().split(b"\0"))
    variables = {os.fsdecode(name): os.fsdecode(value) for name, _, value in pairs if name}
    return Process(pid, parent, tuple(map(os.fsdecode, words)), variables)
