"""Starts the process for all calls of `isolation: none`, and each successor.

The front forks the starter before making threads or a ZeroMQ context, which don't survive a fork.
The starter has one thread and no handler. A first process (`concurrent_calls`) starts at once, and
another for each byte from the front. The front gets:

    {"started": pid} + link, stdout, stderr, pidfd
    {"died": pid, "status": …}   the `waitpid` status; the rest of the process group is dead

When the front closes the socket or dies, all processes have `END_S` to end in order.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable
from typing import NoReturn

from funker_runtime import linux
from funker_runtime.isolation import worker
from funker_runtime.sandbox import cleanup

#: Seconds to close connections, to send the last metrics, and to run `atexit` functions.
END_S = 5.0
#: Seconds for the remaining processes to die.
CLEAN_S = 10.0


def main(front: socket.socket, life: Callable[[socket.socket], NoReturn]) -> NoReturn:
    # The socket tells of the front's end. A signal's handler could interrupt the cleanup.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    linux.hear_of_death(os.getppid(), signal.SIGTERM)  # instead of SIGKILL, which workers get
    linux.adopt_orphans()
    if "FUNKER_LIFELINE" in os.environ:
        if os.geteuid() == 0 and not os.getenv("FUNKER_COPY_OF"):
            from funker_runtime.sandbox import private_mounts

            private_mounts.read_only(os.getcwd())  # noqa: PTH109 - pathlib costs 5 ms of the start
        with contextlib.suppress(ValueError, OSError):
            os.close(int(os.environ.pop("FUNKER_LIFELINE")))  # the front's
    starter = _Starter(front, life)
    try:
        starter.run()
    except (BrokenPipeError, ConnectionResetError):
        pass  # the front is gone
    except BaseException:  # noqa: BLE001 - logged
        sys.excepthook(*sys.exc_info())
    finally:
        starter.end()
        os._exit(0)


class _Starter:
    def __init__(self, front: socket.socket, life: Callable[[socket.socket], NoReturn]) -> None:
        self._front = front
        self._life = life
        # The pids of living processes, by pidfd.
        self._living: dict[int, int] = {}
        self._poller = select.poll()
        self._poller.register(front, select.POLLIN)

    def run(self) -> None:
        """Start processes until the front closes the socket or dies."""
        self._start()
        while True:
            for fd, _ in self._poller.poll():
                if fd in self._living:
                    self._bury(fd)
                elif self._front.recv(1):
                    self._start()
                else:
                    return

    def end(self) -> None:
        until = time.monotonic() + END_S
        self._poller.unregister(self._front)
        while self._living and (left := until - time.monotonic()) > 0:
            for fd, _ in self._poller.poll(left * 1000):
                self._poller.unregister(fd)
                del self._living[fd]
        cleanup.end((), time.monotonic() + CLEAN_S)

    def _start(self) -> None:
        pid, link, out, err = worker.fork(self._live)
        death_watch = linux.death_watch(pid)
        self._living[death_watch] = pid
        self._poller.register(death_watch, select.POLLIN)
        news = json.dumps({"started": pid}).encode()
        socket.send_fds(self._front, [news], [link.fileno(), out, err, death_watch])
        link.close()
        os.close(out)
        os.close(err)

    def _live(self, link: socket.socket) -> NoReturn:
        self._front.close()
        for fd in self._living:
            os.close(fd)
        self._life(link)

    def _bury(self, death_watch: int) -> None:
        pid = self._living.pop(death_watch)
        self._poller.unregister(death_watch)
        os.close(death_watch)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)  # no other group gets the number before the `waitpid`
        _, status = os.waitpid(pid, 0)
        if not self._living:  # otherwise orphans may belong to the other process
            cleanup.end((), time.monotonic() + CLEAN_S)
        self._front.send(json.dumps({"died": pid, "status": status}).encode())
