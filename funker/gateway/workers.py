"""Forks and supervises the gateway's worker processes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable, Mapping

#: The largest default number of processes. Functions need the other CPUs.
MOST_PROCESSES = 4


class Crew:
    """The gateway's processes, as one of them sees them.

    A Python process keeps one CPU busy, and web servers answer more requests than one process can
    pass on. So the gateway has a process for each CPU. They share nothing but the socket, like
    gateways on several nodes. Make the crew before threads and event loops.

    The first process starts the others, and holds one end of a pipe. The others end when that end
    is closed, however the first process ends.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self._others: list[int] = []
        #: Why the gateway ends without having been asked to. Empty: nothing has failed.
        self.failure = ""
        self._lifeline, self._end = os.pipe()
        for _ in range(size - 1):
            if not (pid := os.fork()):
                os.close(self._end)
                self._end = -1
                self._others = []
                return
            self._others.append(pid)

    @property
    def is_first(self) -> bool:
        """Whether this process has started the others."""
        return self._end != -1

    def watch(self, end: Callable[[], None]) -> None:
        """Call `end` in the running event loop when the first process ends."""
        if not self.is_first:
            asyncio.get_running_loop().add_reader(self._lifeline, end)

    def is_whole(self) -> bool:
        """Whether all processes still run. Only the first process knows."""
        for pid in self._others:
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                self.failure = f"process {pid} {_describe_exit(status)}"
                return False
        return True

    def dismiss(self) -> None:
        """Let the other processes end. Signal handlers may call this."""
        if self.is_first:
            os.close(self._end)
            self._end = -1

    def wait(self) -> None:
        """Return when the other processes have ended."""
        for pid in self._others:
            with contextlib.suppress(ChildProcessError):  # `is_whole` has noticed the end
                os.waitpid(pid, 0)


def _describe_exit(status: int) -> str:
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exited with code {code}"
    names = {number.value: number.name for number in signal.Signals}
    return f"was killed by {names.get(-code, f'signal {-code}')}"


def crew_size(environ: Mapping[str, str]) -> int:
    """Return the number of processes: FUNKER_GATEWAY_PROCESSES, or one for each CPU."""
    text = environ.get("FUNKER_GATEWAY_PROCESSES", "")
    if text.isdecimal():
        return max(1, int(text))
    return min(len(os.sched_getaffinity(0)), MOST_PROCESSES)
