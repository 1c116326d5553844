"""A slot's supervisor: forks a fresh worker for each call, and cleans up after the call.

The next worker is preforked, so that no call waits for a fork, and is handed to the main process
after the cleanup. Unless the handler is preloaded, the worker imports it then. Only one call at
a time therefore runs under a supervisor, and all other descendants belong to that call.

After a fork, each page that a process writes to is copied (copy-on-write), and Python writes almost
everywhere. The per-call code therefore uses as little of Python as possible, and runs in the
supervisor rather than in the worker.

The supervisor is single-threaded and receives no messages, since the main process kills workers
directly. It sends these messages, with descriptors, over the control socket:

    {"slot", "pipes"} + stdout, stderr             the output of all of the slot's workers
    {"slot", "next"} + link, pidfd                 the next worker
    {"slot", "next", "died": status} + the same    also reports the previous worker's exit status
    {"slot", "died": status, "cpu_us"}             sent before the cleanup, which may be slow
    {"slot", "left": text}                         the cleanup failed, so the replica must exit

When the zygote dies, the kernel sends the supervisor SIGTERM.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from funker.protocol.messages import JSON
from funker.util import linux_calls
from funker_runtime import linux
from funker_runtime.invocation import handler
from funker_runtime.isolation import worker
from funker_runtime.sandbox import cleanup

try:
    import _signal  # type: ignore[import-not-found]
except ImportError:
    _signal = signal

if TYPE_CHECKING:
    from funker_runtime.sandbox.call_setup import CallSetup

#: Prepares a new worker, given its link.
WorkerLoader = Callable[[socket.socket], worker.Loaded]

#: Time limit for the cleanup, after which the replica exits. A slow disk may delete only a thousand
#: files per second.
CLEANUP_TIMEOUT_S = 30.0
#: Delay before retrying a fork that failed for lack of resources.
FORK_RETRY_DELAY_S = 0.02
#: The default capacity of a pipe, in bytes.
DEFAULT_PIPE_SIZE = 65536
#: The header of a dummy call, which pre-faults the memory pages that real calls touch.
_WARM_UP_CALL = {"content_type": JSON}
#: The supervisor exits after this many consecutive workers have died before getting a call.
MAX_EARLY_DEATHS = 3


class Worker(NamedTuple):
    """A forked worker. `link` is the main process's end of the worker's socket."""

    pid: int
    directory: str
    link: socket.socket
    pidfd: int


class SlotSupervisor:
    """Supplies one slot with workers. All supervisors share the socket `control`."""

    def __init__(
        self,
        number: int,
        *,
        zygote: int,
        control: socket.socket,
        load: WorkerLoader,
        setup: CallSetup,
        max_body: int,
    ) -> None:
        self._number = number
        self._zygote = zygote
        self._pid = os.getpid()
        # If the PID namespace ends with the main process, workers need no parent-death signal.
        self._namespace_ends_with_main = linux.namespace_ends_with(linux.parent(zygote))
        self._set_death_signal = linux.prepare_death_signal(signal.SIGKILL)
        self._control = control
        self._load = load
        self._setup = setup
        setup.bind_slot(number)
        self._max_body = max_body
        # The slot's workers share these pipes. Only the running call writes to them.
        out, self._out = os.pipe()
        err, self._err = os.pipe()
        self._report('"pipes":true', out, err)
        os.close(out)
        os.close(err)
        self._pipes = tuple(
            (std_fd, pipe, f"/proc/self/fd/{pipe}")
            for std_fd, pipe in ((1, self._out), (2, self._err))
        )

    def run(self) -> NoReturn:
        try:
            signal.signal(signal.SIGTERM, _exit_on_sigterm)
            try:
                linux.become_subreaper()
                linux.signal_on_parent_death(self._zygote, signal.SIGTERM)
                self._supply_workers()
            finally:  # inside the outer try, because SIGTERM may arrive during another error
                signal.signal(signal.SIGTERM, signal.SIG_IGN)
        except (BrokenPipeError, ConnectionResetError, SystemExit):
            pass  # the main process or the zygote is gone
        except BaseException:  # noqa: BLE001 - logged
            sys.excepthook(*sys.exc_info())
        finally:
            deadline = time.monotonic() + CLEANUP_TIMEOUT_S
            cleanup.kill_children((), deadline)
            self._setup.close(deadline)
            os._exit(0)

    def _supply_workers(self) -> NoReturn:
        current = self._fork_worker()
        self._hand_over(current, "")
        while True:
            next_worker = self._fork_worker()
            status = self._wait(current)
            fields = f',"died":{status}'
            if status:  # report a failure without waiting for the cleanup
                cpu_us = int(linux.cpu_seconds(current.pid) * 1e6)
                self._report(f'{fields[1:]},"cpu_us":{cpu_us}')
                fields = ""
            deadline = time.monotonic() + CLEANUP_TIMEOUT_S
            keep = {next_worker.pid: next_worker.directory}
            leftovers = cleanup.clean(self._setup, current.pid, current.directory, keep, deadline)
            os.waitpid(current.pid, 0)
            if leftovers:
                self._report(f'"left":{json.dumps(leftovers)}')
                signal.pause()
            current = self._living_worker(next_worker)
            self._hand_over(current, fields)

    def _wait(self, current: Worker) -> int:
        """Wait for a worker to exit, without reaping it. Return a `waitpid` status."""
        info = os.waitid(os.P_PID, current.pid, os.WEXITED | os.WNOWAIT)
        assert info is not None
        return info.si_status << 8 if info.si_code == os.CLD_EXITED else info.si_status

    def _living_worker(self, next_worker: Worker) -> Worker:
        """Return the preforked worker, or a new one if that worker has died."""
        for _ in range(MAX_EARLY_DEATHS):
            if os.waitpid(next_worker.pid, os.WNOHANG) == (0, 0):
                return next_worker
            self._setup.release(next_worker.directory, time.monotonic() + CLEANUP_TIMEOUT_S)
            next_worker.link.close()
            os.close(next_worker.pidfd)
            next_worker = self._fork_worker()
        print("funker: processes die before they are given a call", file=sys.stderr)
        sys.exit(1)

    def _hand_over(self, current: Worker, fields: str) -> None:
        # This can't happen at fork time, when the previous call could still modify the pipes.
        for pipe in (self._out, self._err):
            _reset_pipe(pipe)
        self._report(f'"next":true{fields}', current.link.fileno(), current.pidfd)
        os.close(current.link.detach())
        os.close(current.pidfd)

    def _report(self, fields: str, *fds: int) -> None:
        # Avoids json and socket.send_fds, each of which touches a hundred pages of memory.
        ancillary = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))
        text = f'{{"slot":{self._number},{fields}}}'
        self._control.sendmsg([text.encode()], [ancillary] if fds else ())

    def _fork_worker(self) -> Worker:
        while True:
            try:
                return self._fork()
            except OSError:
                time.sleep(
                    FORK_RETRY_DELAY_S
                )  # no event signals that resources are available again

    def _fork(self) -> Worker:
        directory = self._setup.take()
        try:
            # Reopen for each worker: duplicates of a descriptor share flags such as O_NONBLOCK.
            for std_fd, pipe, path in self._pipes:
                try:
                    fd = os.open(path, os.O_WRONLY)
                except PermissionError:  # the running call changed the pipe's mode
                    _reset_pipe(pipe)
                    fd = os.open(path, os.O_WRONLY)
                os.dup2(fd, std_fd)
                os.close(fd)
            link, worker_end = linux.message_pair()
            if (pid := os.fork()) == 0:
                self._run_worker(link, worker_end)
            os.close(worker_end.detach())
            return Worker(pid, directory, link, linux_calls.pidfd_open(pid))
        except BaseException:
            self._setup.release(directory, time.monotonic() + CLEANUP_TIMEOUT_S)
            raise

    def _run_worker(self, link: socket.socket, worker_end: socket.socket) -> NoReturn:
        try:
            # `_signal`, because the enums of the `signal` module would touch many pages.
            _signal.signal(_signal.SIGTERM, _signal.SIG_DFL)
            if not self._namespace_ends_with_main:
                self._set_death_signal()
                if os.getppid() != self._pid:
                    os._exit(1)
            os.setsid()
            os.close(self._control.fileno())
            os.close(link.fileno())
            os.close(self._out)
            os.close(self._err)
            self._setup.enter()
            handler.invoke(dict, _WARM_UP_CALL, b'{"x":1}')  # pre-faults the pages of a call
        except BaseException:  # noqa: BLE001 - logged
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        worker.run(lambda: worker.serve(worker_end, self._load(worker_end), self._max_body))


def _reset_pipe(pipe: int) -> None:
    """Reset what a call can change about a pipe: its mode, timestamps and capacity."""
    os.fchmod(pipe, 0o600)
    os.utime(pipe)
    with contextlib.suppress(OSError):  # the user's pipes exceed the system's limit
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, DEFAULT_PIPE_SIZE)


def _exit_on_sigterm(*_: object) -> NoReturn:
    """Raise `SystemExit` on the first SIGTERM. Ignore later ones, which would abort the cleanup."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(0)
