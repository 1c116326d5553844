"""The supervisor of a slot: forks a fresh worker for each call, and cleans up after the call.

The zygote forks the supervisor, with the handler loaded. The next worker is always ready, so that
no call waits for a fork. The supervisor hands it over after the cleanup. So one call at a time runs
beneath a supervisor, and all descendants belong to that call.

After a fork, a process pays for each page of memory that it writes to, and Python writes nearly
everywhere. So the code for each call uses as little of Python as possible, and runs in the
supervisor rather than in the worker.

The supervisor has one thread and gets no messages: the front kills workers itself. The front gets
these messages (`tree`), with descriptors:

    {"slot", "pipes"} + stdout, stderr             the output of all workers of the slot
    {"slot", "next"} + link, pidfd                 the next worker
    {"slot", "next", "died": status} + the same    also reports how the last worker ended
    {"slot", "died": status, "cpu_us"}             before the cleanup, which may take long
    {"slot", "left": text}                         the cleanup failed: the replica has to end

When the zygote dies, the kernel sends the supervisor SIGTERM.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import contextlib
import fcntl
import json
import os
import signal
import socket
import struct
import sys
import time
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from funker.protocol.messages import JSON
from funker_runtime import linux
from funker_runtime.invocation import handler
from funker_runtime.isolation import worker
from funker_runtime.sandbox import cleanup

if TYPE_CHECKING:
    from funker_runtime.invocation.handler import Handler
    from funker_runtime.sandbox.call_setup import CallSetup

#: Seconds for the cleanup: a disk may remove only a thousand files a second. Then the replica ends.
CLEAN_S = 30.0
#: Seconds until the next try if the machine has no room for a fork.
RETRY_S = 0.02
#: The default size of a pipe's buffer, in bytes.
PIPE = 65536
_ANY_CALL = {"content_type": JSON}
#: Workers in a row that may die before a call.
STILLBORN = 3


class Worker(NamedTuple):
    """`link` is the front's end."""

    pid: int
    directory: str
    link: socket.socket
    pidfd: int


class SlotSupervisor:
    """All supervisors share `tree`, the socket to the front."""

    def __init__(
        self,
        number: int,
        *,
        zygote: int,
        tree: socket.socket,
        function: Handler,
        setup: CallSetup,
        max_body: int,
    ) -> None:
        self._number = number
        self._zygote = zygote
        self._pid = os.getpid()
        # If all processes end with the front, workers needn't watch this one.
        self._all_end = linux.all_end_with(linux.parent(zygote))
        self._end_with_parent = linux.death_signal(signal.SIGKILL)
        self._tree = tree
        self._function = function
        self._setup = setup
        setup.serve(number)
        self._max_body = max_body
        # All workers share the pipes: only the running call writes to them.
        out, self._out = os.pipe()
        err, self._err = os.pipe()
        self._report('"pipes":true', out, err)
        os.close(out)
        os.close(err)
        self._pipes = tuple(
            (number, pipe, f"/proc/self/fd/{pipe}")
            for number, pipe in ((1, self._out), (2, self._err))
        )

    def run(self) -> NoReturn:
        try:
            signal.signal(signal.SIGTERM, _leave)
            try:
                linux.adopt_orphans()
                linux.hear_of_death(self._zygote, signal.SIGTERM)
                self._supply_workers()
            finally:  # within the outer block, because the signal may follow another error
                signal.signal(signal.SIGTERM, signal.SIG_IGN)
        except (BrokenPipeError, ConnectionResetError, SystemExit):
            pass  # the front or the zygote is gone
        except BaseException:  # noqa: BLE001 - logged
            sys.excepthook(*sys.exc_info())
        finally:
            until = time.monotonic() + CLEAN_S
            cleanup.end((), until)
            self._setup.close(until)
            os._exit(0)

    def _supply_workers(self) -> NoReturn:
        current = self._fork_worker()
        self._hand_over(current, "")
        while True:
            following = self._fork_worker()
            status = self._wait(current)
            news = f',"died":{status}'
            if status:  # an error shouldn't wait for the cleanup
                cpu_us = int(linux.computed(current.pid) * 1e6)
                self._report(f'{news[1:]},"cpu_us":{cpu_us}')
                news = ""
            until = time.monotonic() + CLEAN_S
            keep = {following.pid: following.directory}
            left = cleanup.clean(self._setup, current.pid, current.directory, keep, until)
            os.waitpid(current.pid, 0)
            if left:
                self._report(f'"left":{json.dumps(left)}')
                signal.pause()
            current = self._living_worker(following)
            self._hand_over(current, news)

    def _wait(self, current: Worker) -> int:
        """Wait for a worker's death, without reaping the worker. Return a `waitpid` status."""
        how = os.waitid(os.P_PID, current.pid, os.WEXITED | os.WNOWAIT)
        assert how is not None
        return how.si_status << 8 if how.si_code == os.CLD_EXITED else how.si_status

    def _living_worker(self, following: Worker) -> Worker:
        """Return the worker that was forked ahead, or another if this one has died."""
        for _ in range(STILLBORN):
            if os.waitpid(following.pid, os.WNOHANG) == (0, 0):
                return following
            self._setup.give_back(following.directory, time.monotonic() + CLEAN_S)
            following.link.close()
            os.close(following.pidfd)
            following = self._fork_worker()
        print("funker: processes die before they are given a call", file=sys.stderr)
        sys.exit(1)

    def _hand_over(self, current: Worker, news: str) -> None:
        # Not at the fork: the previous call could still change the pipes then.
        for pipe in (self._out, self._err):
            _reset_pipe(pipe)
        self._report(f'"next":true{news}', current.link.fileno(), current.pidfd)
        os.close(current.link.detach())
        os.close(current.pidfd)

    def _report(self, news: str, *fds: int) -> None:
        # Without json and send_fds: each touches a hundred pages of memory.
        rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))
        text = f'{{"slot":{self._number},{news}}}'
        self._tree.sendmsg([text.encode()], [rights] if fds else ())

    def _fork_worker(self) -> Worker:
        while True:
            try:
                return self._fork()
            except OSError:
                time.sleep(RETRY_S)  # nothing tells when there is room

    def _fork(self) -> Worker:
        directory = self._setup.take()
        try:
            # Opened anew for each worker: all users of an open file share flags such as O_NONBLOCK.
            for number, pipe, path in self._pipes:
                try:
                    fd = os.open(path, os.O_WRONLY)
                except PermissionError:  # the running call changed the pipe's mode
                    _reset_pipe(pipe)
                    fd = os.open(path, os.O_WRONLY)
                os.dup2(fd, number)
                os.close(fd)
            link, workers_link = linux.message_pair()
            if (pid := os.fork()) == 0:
                self._run_worker(link, workers_link)
            os.close(workers_link.detach())
            return Worker(pid, directory, link, os.pidfd_open(pid))
        except BaseException:
            self._setup.give_back(directory, time.monotonic() + CLEAN_S)
            raise

    def _run_worker(self, link: socket.socket, workers_link: socket.socket) -> NoReturn:
        try:
            # Importing `signal`'s enumerations would copy many pages.
            _signal.signal(_signal.SIGTERM, _signal.SIG_DFL)
            if not self._all_end:
                self._end_with_parent()
                if os.getppid() != self._pid:
                    os._exit(1)
            os.setsid()
            os.close(self._tree.fileno())
            os.close(link.fileno())
            os.close(self._out)
            os.close(self._err)
            self._setup.enter()
            if isinstance(self._function, handler.RawHandler):
                self._function.start()
            handler.invoke(dict, _ANY_CALL, b'{"x":1}')  # touch the pages of a call
        except BaseException:  # noqa: BLE001 - logged
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        worker.run(
            lambda: worker.serve(workers_link, self._function, max_body=self._max_body, waits=False)
        )


def _reset_pipe(pipe: int) -> None:
    """Undo lasting changes of a pipe: mode, times and size."""
    os.fchmod(pipe, 0o600)
    os.utime(pipe)
    with contextlib.suppress(OSError):  # the user's pipes exceed the system's limit
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, PIPE)


def _leave(*_: object) -> NoReturn:
    """Raise `SystemExit` for the first SIGTERM. Another would interrupt the cleanup."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(0)
