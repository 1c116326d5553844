"""Cleans up after a call: kills its processes and removes its files.

A slot's supervisor is a child subreaper (`linux.become_subreaper`) and runs one call at a time, so
all of its unknown descendants belong to the last call.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING

from funker.util import linux_calls
from funker_runtime import linux

if TYPE_CHECKING:
    from funker_runtime.sandbox.call_setup import CallSetup

#: Maximum time between scans while killed processes are still alive. They may have forked others.
_RESCAN_INTERVAL_S = 0.02


def clean(
    setup: CallSetup, worker: int, directory: str, keep: Mapping[int, str], deadline: float
) -> str:
    """Clean up after a worker. Return a description of what couldn't be removed, or "".

    `worker` has exited but must not have been reaped, and isn't reaped here, so that its pid can't
    be reused. `keep` maps other children to their directories. Those children are spared, and their
    directories are reset. Never raises, and stops at `deadline` (time.monotonic()).
    """
    # Kill the group atomically: between separate kills, a process could fork another.
    _kill_group(worker)
    leftovers = []
    if alive := kill_children({worker, *keep}, deadline):
        leftovers.append(f"{alive} processes" if alive > 1 else f"{alive} process")
    if not setup.release(directory, deadline):
        leftovers.append(directory)
    leftovers += [swept.path for swept in setup.swept if not swept.clear(deadline)]
    leftovers += [
        f"the mode of {path}" for path in keep.values() if not setup.reset_directory(path)
    ]
    return " and ".join(leftovers)


def kill_children(keep: Collection[int], deadline: float) -> int:
    """Kill and reap all children except `keep`, along with their descendants.

    Return the number of children that are still alive at `deadline`.
    """
    own_pid = os.getpid()
    previous: list[int] = []
    while strays := [pid for pid in _own_children() if pid not in keep]:
        living = [pid for pid in strays if not _is_dead(pid)]
        if not living and strays == previous:
            # No process died between the two scans, so no orphan was reparented. Zombies are reaped
            # only now, because they count against process limits and so keep the others from
            # forking.
            for pid in strays:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(pid, os.WNOHANG)
            previous = []
            continue
        previous = strays
        for pid in living:
            _kill_group(pid)
            _kill(pid, own_pid)
            for child, parent in _descendants(pid):
                _kill(child, parent)
        if living:
            if time.monotonic() > deadline:
                return len(living)
            _wait_briefly(living[-1])
    return 0


def _kill_group(leader: int) -> None:
    # The group id can't be reused until the leader is reaped.
    with contextlib.suppress(OSError):
        os.killpg(leader, signal.SIGKILL)


def _kill(pid: int, parent: int) -> None:
    """Kill a process if it is still a child of `parent`. Otherwise its pid has been reused."""
    with contextlib.suppress(OSError):
        fd = linux_calls.pidfd_open(pid)
        try:
            if linux.parent(pid) == parent:
                linux_calls.pidfd_send_signal(fd, signal.SIGKILL)
        finally:
            os.close(fd)


def _is_dead(pid: int) -> bool:
    """Return whether a child has exited, without reaping it."""
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return True


def _wait_briefly(pid: int) -> None:
    """Wait briefly for a child to exit."""
    fd = linux.open_exit_fd(pid)
    try:
        select.select([fd], [], [], _RESCAN_INTERVAL_S)
    finally:
        os.close(fd)


def _descendants(pid: int) -> Iterator[tuple[int, int]]:
    """Yield (pid, parent's pid) for each descendant of a process."""
    parents = [pid]
    while parents:
        parent = parents.pop()
        for child in linux.children(parent):
            yield child, parent
            parents.append(child)


def _own_children() -> list[int]:
    """Return this process's children. Reliable because its only thread is the one reaping them."""
    try:
        fd = os.open("/proc/thread-self/children", os.O_RDONLY)
    except OSError:
        return linux.children(os.getpid())
    try:
        data = b""
        while chunk := os.read(fd, 65536):
            data += chunk
    finally:
        os.close(fd)
    return [int(pid) for pid in data.split()]
