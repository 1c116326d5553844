"""The main process's record of a shared process (`isolation: none`) and of its calls."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from funker.util import linux_calls
from funker_runtime.invocation import worker_link
from funker_runtime.worker_output import CallOutput, Output

if TYPE_CHECKING:
    from funker.protocol.messages import Call
    from funker_runtime.log import Log

NEVER = float("inf")


class RunningCall:
    __slots__ = (
        "batched",
        "has_result",
        "id",
        "is_abandoned",
        "is_stop_acknowledged",
        "output",
        "output_offset",
        "started_at",
        "stop_by",
        "stop_deadline",
        "tail",
    )  # fmt: skip

    def __init__(self, id: str, started_at: float) -> None:
        self.id = id
        self.started_at = started_at
        #: The call's output, if the process reports output per call.
        self.output: CallOutput | None = None
        self.tail = b""
        #: With several slots: how much output without a call the process had before this call.
        self.output_offset = 0
        #: Once the call has been stopped: the time from which it counts as stuck if it still runs.
        self.stop_by = NEVER
        #: When to abandon the call if it still hasn't stopped.
        self.stop_deadline = NEVER
        self.is_stop_acknowledged = False
        #: Whether the call has ended for its caller, although the handler may still be running.
        self.is_abandoned = False
        self.has_result = False
        #: The call, if it was sent in a batch, where the worker may still skip it.
        self.batched: Call | None = None


class SharedProcess:
    def __init__(self, pid: int, fds: list[int], log: Log, epoll: select.epoll) -> None:
        link, out, err, self.pidfd = fds
        self.pid = pid
        self.link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET, 0, fileno=link)
        self.link.setblocking(False)
        # Messages queued while the socket buffer is full. A hung process reads nothing, and the
        # main process must never block.
        self._unsent: deque[tuple[dict[str, Any], bytes | socket.socket | None]] = deque()
        self._link_poller = select.poll()
        self._link_poller.register(self.link, select.POLLIN)
        self._epoll = epoll
        self._watched = select.EPOLLIN
        epoll.register(self.link, self._watched)
        self.output = Output(out, err, log)
        #: Whether it runs one call at a time, so that it takes batches, and stops by a signal.
        self.is_sequential = False
        #: Whether the process holds a port, so that its successor can't run alongside it.
        self.is_exclusive = False
        self.loaded_at = NEVER
        #: The running calls, by slot.
        self.calls: dict[int, RunningCall] = {}
        #: The number of calls dispatched so far.
        self.call_count = 0
        #: The `waitpid` status, once the process has exited.
        self.status: int | None = None
        #: Whether the process has failed to acknowledge a stop.
        self.is_hung = False
        #: Whether the process has died or closed its link.
        self.is_gone = False
        #: Whether the main process has requested a shutdown.
        self.is_shutting_down = False
        #: The deadline for loading the handler or for a graceful shutdown. SIGKILL follows.
        self.kill_at = NEVER
        #: The deadline for the last output of the dead process, or of the call in the only slot.
        self.output_deadline = NEVER

    def send(self, message: dict[str, Any], body: bytes | socket.socket | None = None) -> None:
        self._unsent.append((message, body))
        self.flush()

    def flush(self) -> None:
        # If the process has died, its exit event fails the calls.
        with contextlib.suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
            while self._unsent:
                worker_link.send(self.link, *self._unsent[0])
                self._unsent.popleft()
        watched = select.EPOLLIN | (select.EPOLLOUT if self._unsent else 0)
        if watched != self._watched:
            self._watched = watched
            with contextlib.suppress(FileNotFoundError):  # closed by the process
                self._epoll.modify(self.link, watched)

    def wait_for_message(self, until: float) -> bool:
        """Block until the link is readable, and return whether it is. Checks even after `until`."""
        return bool(self._link_poller.poll(max(0.0, until - time.monotonic()) * 1000))

    def signal(self, signum: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            linux_calls.pidfd_send_signal(self.pidfd, signum)

    @property
    def accepts_calls(self) -> bool:
        if self.is_hung or self.is_gone:
            return False
        # An HTTP server with a stopped call counts as blocked until it responds to another request.
        return not (self.is_exclusive and any(run.is_abandoned for run in self.calls.values()))

    @property
    def is_done(self) -> bool:
        """Whether no caller is waiting for a call in this process."""
        return all(running.is_abandoned for running in self.calls.values())

    @property
    def stop_by(self) -> float:
        """The earliest `stop_by` of the abandoned calls that still run, or infinity."""
        return min((run.stop_by for run in self.calls.values() if run.is_abandoned), default=NEVER)

    def due(self) -> float:
        stops = (running.stop_deadline for running in self.calls.values())
        return min(self.kill_at, self.output_deadline, *stops)
