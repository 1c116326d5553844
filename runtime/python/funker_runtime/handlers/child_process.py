"""Runs a handler in a subprocess of the worker: Node.js, or an HTTP server."""

from __future__ import annotations

import _thread
import os
import select
import signal
import socket
from collections.abc import Sequence
from typing import NoReturn

from funker_runtime import linux
from funker_runtime.handlers.program_handler import exit_like
from funker_runtime.invocation.handler import RawHandler


class SubprocessHandler(RawHandler):
    """Starts the subprocess ahead of the call, and monitors it.

    If the subprocess exits early, the worker exits with the same status. Timeouts, cleanup, the
    sandbox and logs therefore work as for any other worker.
    """

    loads_per_worker = True

    def launch(
        self, command: Sequence[str], directory: str, *, link: socket.socket | None = None
    ) -> None:
        """Start a command, whose first word must be an absolute path. The child inherits `link`."""
        worker = os.getpid()
        # If the PID namespace ends with the main process, the child needs no parent-death signal.
        needs_death_signal = linux.LINUX and not linux.namespace_ends_with(os.getppid())
        self._pid = os.fork()
        if self._pid == 0:
            _exec_child(command, directory, link, worker if needs_death_signal else None)
        self._exit_fd = linux.open_exit_fd(self._pid)

    def wait(self, link: socket.socket) -> None:
        if self._exit_fd in self.wait_for(link.fileno()):
            self.mirror_exit()

    def cpu_seconds(self) -> float:
        return linux.cpu_seconds(self._pid)

    def waited_us(self) -> int:
        return linux.waited_us(self._pid)

    def peak_memory(self) -> int:
        return linux.peak_memory(self._pid)

    def wait_for(self, fd: int | None = None, *, seconds: float | None = None) -> set[int]:
        """Wait until `fd` is readable or the subprocess exits. Return the ready descriptors."""
        poller = select.poll()
        for watched_fd in (fd, self._exit_fd):
            if watched_fd is not None:
                poller.register(watched_fd, select.POLLIN)
        return {
            ready_fd for ready_fd, _ in poller.poll(None if seconds is None else seconds * 1000)
        }

    def mirror_exit(self) -> NoReturn:
        """Exit this worker with the subprocess's exit status or signal."""
        # Call threads notice the exit too, but only the main thread, in `wait`, may set signal
        # handlers.
        while _thread.get_native_id() != os.getpid():
            signal.pause()
        _, status = os.waitpid(self._pid, 0)
        exit_like(status)


def _exec_child(
    command: Sequence[str], directory: str, link: socket.socket | None, parent: int | None
) -> NoReturn:
    try:
        if parent is not None:
            linux.signal_on_parent_death(parent, signal.SIGKILL)
        for signum in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
            signal.signal(signum, signal.SIG_DFL)
        os.chdir(directory)
        if link is not None:
            link.set_inheritable(True)
        os.execv(command[0], [*command])  # noqa: S606
    except OSError as error:
        os.write(2, f"{command[0]} can't be run: {error.strerror}\n".encode())
    finally:
        os._exit(127)
