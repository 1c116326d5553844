"""Starts servers on this machine, and measures the CPU time of process trees."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.programs.usage import tree
from benchmarks.rig.events import until


@contextlib.contextmanager
def running(
    command: Sequence[str | Path],
    *,
    env: Mapping[str, str],
    is_ready: Callable[[], bool] = lambda: True,
) -> Iterator[int]:
    """Run a server until the end of the block, then kill it with its children. Yields its PID.

    Raises `RuntimeError` with the server's output if it exits before it is ready.
    """

    def has_started() -> bool:
        if process.poll() is not None:
            log.seek(0)
            raise RuntimeError(f"{command[0]} exited: {log.read().decode()}")
        return is_ready()

    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(command, env=env, stdout=log, stderr=log, start_new_session=True)
        try:
            until(has_started, f"the start of {command[0]}")
            yield process.pid
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def free_port() -> int:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        return int(sock.getsockname()[1])


def responds(url: str) -> bool:
    """Whether a GET request succeeds."""
    try:
        urllib.request.urlopen(url).close()
    except OSError:  # includes URLError
        return False
    return True


def cpu_seconds(*roots: int) -> float:
    """Return the CPU time of these processes and their descendants, including those that exited."""
    total = 0.0
    for pid in (pid for root in roots for pid in tree(root)):
        with contextlib.suppress(OSError):  # the process has just exited
            # proc_pid_stat(5): cutime and cstime, of children that the process has waited for.
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            children = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
            total += time.clock_gettime(_cpu_clock(pid)) + children
    return total


def _cpu_clock(pid: int) -> int:
    """Linux's clock_getcpuclockid(3). The 10 ms ticks of /proc are too coarse for idle servers."""
    return (~pid << 3) | 2
