"""`isolation: process`, main process side: a fresh worker for each call, many at once.

    main process ── zygote ─┬─ supervisor of slot 0 ─┬─ worker: runs a call
                            │                        └─ worker: preforked for the next call
                            └─ supervisor of slot 1 …

The zygote and the supervisors share one control socket, over which they also pass the workers'
links. The main process validates every message from a worker, because the handler's code can write
to its link.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import time
from typing import TYPE_CHECKING, Any

import zmq

from funker.util import linux_calls
from funker_runtime import linux
from funker_runtime.events import (
    Died,
    Event,
    Loaded,
    LoadFailed,
    PoolDied,
    Preparing,
    ResultStreamStarted,
)
from funker_runtime.invocation import worker_link
from funker_runtime.isolation.worker_events import (
    OUTPUT_TIMEOUT_S,
    WARM_UP_ROUNDS,
    describe_exit,
    event_from,
    exit_status,
    load_failure,
    was_killed,
)
from funker_runtime.sandbox import process_priorities
from funker_runtime.worker_output import Output

if TYPE_CHECKING:
    from funker_runtime.events import Start
    from funker_runtime.log import Log, Source
    from funker_runtime.sandbox.shared_memory import CallStartTimes
    from funker_runtime.settings import Settings

#: Maximum messages to read from the control socket per poll.
_BATCH_SIZE = 16
#: Maximum descriptors in one message.
_MAX_FDS = 4
#: How long all processes have to exit once the zygote has been killed or has died.
_SHUTDOWN_TIMEOUT_S = 1.0

_NEVER = float("inf")


class _SlotWorker:
    """A slot's current worker, and the next worker once it has been handed over."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.output: Output | None = None
        self.link: socket.socket | None = None
        self.pidfd = -1
        self.warm_rounds = 0
        #: When the worker must have loaded the handler, if it is doing that.
        self.load_deadline = _NEVER
        #: How the worker died. None while it is alive.
        self.exit_reason: str | None = None
        self.killed = False
        self.usage: dict[str, int] = {}
        #: The deadline for the dead worker's last output.
        self.output_deadline = _NEVER
        #: Whether the supervisor has died, which also closes the pipes.
        self.is_closing = False
        self.pipes: tuple[int, int] | None = None
        self.next_worker: tuple[socket.socket, int] | None = None


class ProcessIsolation:
    """Manages the workers. `pid` is the zygote; it shares `control` with the supervisors."""

    def __init__(
        self,
        pid: int,
        control: socket.socket,
        out: int,
        err: int,
        log: Log,
        start_times: CallStartTimes,
        settings: Settings,
    ) -> None:
        self.leader = pid
        self._pid = pid
        self._control = control
        self._log = log
        self._start_times = start_times
        self._settings = settings
        self._output = Output(out, err, log)
        self._sandbox_status = ""
        #: Whether each worker has to load the handler itself.
        self._loads_per_worker = False
        #: Whether a worker has failed to load the handler.
        self._pool_died = False
        # The seccomp notification descriptor, for calls that change a process's scheduling.
        self._listener = -1
        self._slot_workers = [_SlotWorker(number) for number in range(settings.slots)]
        self._links: dict[int, _SlotWorker] = {}
        self._zygote_exit_reason: str | None = None  # how the zygote died
        self._killed = False
        self._output_deadline = _NEVER
        #: The deadline for the supervisors and workers to exit after the zygote's death.
        self._exit_deadline = _NEVER
        self._exit_fd = linux.open_exit_fd(pid)
        # Expose a single descriptor, because the cost of the main loop's poll grows with each one.
        self._epoll = select.epoll()
        for fd in (control.fileno(), self._exit_fd, log.drained_fd):
            self._epoll.register(fd, select.EPOLLIN)

    def watch(self, poller: zmq.Poller) -> None:
        poller.register(self._epoll.fileno(), zmq.POLLIN)

    def wakeup(self) -> float:
        return min(
            self._output_deadline,
            self._exit_deadline,
            *(min(each.output_deadline, each.load_deadline) for each in self._slot_workers),
        )

    def events(self, ready: dict[Any, int]) -> list[Event]:
        events: list[Event] = []
        if self._epoll.fileno() in ready:
            fds = [fd for fd, _ in self._epoll.poll(0)]
            for fd in fds:
                if (slot_worker := self._links.get(fd)) is not None:
                    self._receive_from_worker(slot_worker, events)
            if self._listener in fds:
                process_priorities.handle_notification(self._listener)
            if self._control.fileno() in fds:
                self._receive_control(events)
            if self._exit_fd in fds:
                self._reap_zygote()
            if self._log.drained_fd in fds:
                self._on_drained(self._log.take_drained(), events)
        now = time.monotonic()
        for slot_worker in self._slot_workers:
            if now >= slot_worker.output_deadline:
                self._report_death(slot_worker, events)
            if now >= slot_worker.load_deadline:
                slot_worker.load_deadline = _NEVER
                self._pool_died = True
                self.kill(slot_worker.number)
                events.append(LoadFailed(self._settings.load_timeout_message, ""))
        if now >= self._output_deadline:
            self._output_deadline = _NEVER
            self._report_pool_death(self._zygote_exit_reason or "died", events)
        if now >= self._exit_deadline:
            self._exit_deadline = _NEVER
            for slot_worker in self._slot_workers:
                self._on_death(slot_worker, signal.SIGKILL, events, supervisor_died=True)
        return events

    def start(self, start: Start, body: bytes | socket.socket) -> None:
        call = start.call
        slot_worker = self._slot_workers[start.slot]
        assert slot_worker.output is not None
        slot_worker.output.begin(call.id)
        self._start_times.record(start.slot)
        self._send(slot_worker, {"call": worker_link.call_header(call)}, body)

    def allow_exit(self, slot: int) -> None:
        """Do nothing: these workers exit on their own."""

    def kill(self, slot: int = 0, _grace_until: float = 0.0) -> None:
        """Kill a worker (its supervisor kills the rest of the call), or a loading zygote."""
        slot_worker = self._slot_workers[slot]
        if slot_worker.pidfd >= 0:
            with contextlib.suppress(ProcessLookupError):
                linux_calls.pidfd_send_signal(slot_worker.pidfd, signal.SIGKILL)
        elif not self._sandbox_status:
            self._kill_zygote()

    def close(self) -> None:
        self._kill_zygote()
        deadline = time.monotonic() + _SHUTDOWN_TIMEOUT_S
        while (remaining_s := deadline - time.monotonic()) > 0:
            if select.select([self._control], [], [], remaining_s)[0] and not self._control.recv(1):
                return

    def _kill_zygote(self) -> None:
        if self._zygote_exit_reason is None:
            os.kill(self._pid, signal.SIGKILL)

    def _send(
        self, slot_worker: _SlotWorker, message: dict[str, Any], body: bytes | socket.socket
    ) -> None:
        # If the worker has died, its exit event fails the call.
        if slot_worker.link is not None:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                worker_link.send(slot_worker.link, message, body)

    def _receive_from_worker(self, slot_worker: _SlotWorker, events: list[Event]) -> bool:
        """Process one message. Return whether more may be pending."""
        if slot_worker.link is None:
            return False
        try:
            received = worker_link.receive(
                slot_worker.link, flags=socket.MSG_DONTWAIT, limit=self._settings.max_body + 1
            )
            if received is None:
                self._close_link(slot_worker)
                return False
            message, body = received
            if "warm" in message:
                self._warm(slot_worker, events)
                return True
            if self._is_loading(slot_worker) and "failed" in message:
                self._pool_died = True
                events.append(load_failure(message["failed"], self._output.log_message))
                return False
            assert slot_worker.output is not None
            events.append(
                event_from(message, body, slot_worker.number, slot_worker.output.log_message)
            )
            if type(events[-1]) in (Preparing, ResultStreamStarted):
                return True
        except BlockingIOError:
            return False
        except (ValueError, RecursionError, TypeError, KeyError) as error:
            self._log.message(f"funker: a worker was killed: {error}\n")
            self.kill(slot_worker.number)
        self._close_link(slot_worker)  # no further messages are expected
        return False

    def _warm(self, slot_worker: _SlotWorker, events: list[Event]) -> None:
        slot_worker.warm_rounds += 1
        slot_worker.load_deadline = _NEVER
        if slot_worker.warm_rounds <= WARM_UP_ROUNDS:
            self._send(slot_worker, {"warm": True}, b'{"x":1}')
        elif slot_worker.warm_rounds == WARM_UP_ROUNDS + 1:
            events.append(Loaded(slot_worker.number, self._sandbox_status))

    def _is_loading(self, slot_worker: _SlotWorker) -> bool:
        """Return whether the slot's worker is still loading the handler."""
        return self._loads_per_worker and slot_worker.warm_rounds <= WARM_UP_ROUNDS

    def _close_link(self, slot_worker: _SlotWorker) -> None:
        if slot_worker.link is not None:
            del self._links[slot_worker.link.fileno()]
            self._epoll.unregister(slot_worker.link)
            slot_worker.link.close()
            slot_worker.link = None

    def _receive_control(self, events: list[Event]) -> None:
        for _ in range(_BATCH_SIZE):
            try:
                data, fds = linux.receive(
                    self._control,
                    worker_link.MAX_MESSAGE_BYTES,
                    fds=_MAX_FDS,
                    flags=socket.MSG_DONTWAIT,
                )
            except BlockingIOError:
                return
            if not data:
                self._epoll.unregister(self._control)
                self._exit_deadline = min(self._exit_deadline, time.monotonic())
                return
            match json.loads(data):
                case {"slot": int(number)} as message:
                    self._on_slot_message(self._slot_workers[number], message, fds, events)
                case {"loaded": str(sandbox_status), "anew": bool(loads_per_worker)}:
                    self._sandbox_status = sandbox_status
                    self._loads_per_worker = loads_per_worker
                    for fd in fds:
                        self._listener = fd
                        self._epoll.register(fd, select.EPOLLIN)
                case {"failed": failure}:
                    events.append(load_failure(failure, self._output.log_message))

    def _on_slot_message(
        self, slot_worker: _SlotWorker, message: dict[str, Any], fds: list[int], events: list[Event]
    ) -> None:
        if "pipes" in message:
            slot_worker.pipes = fds[0], fds[1]
        if "left" in message:
            self._report_pool_death(f"can't clean up {message['left']}", events)
        if "supervisor" in message:
            # Its workers died with it. The next supervisor creates new pipes.
            self._on_death(slot_worker, message["supervisor"], events, supervisor_died=True)
        if "died" in message:
            if "cpu_us" in message:
                slot_worker.usage["cpu_us"] = message["cpu_us"]
            self._on_death(slot_worker, message["died"], events, supervisor_died=False)
        if "next" in message:
            link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET, 0, fileno=fds[0])
            slot_worker.next_worker = link, fds[1]
        if slot_worker.exit_reason is None:
            self._refill(slot_worker, events)

    def _on_death(
        self, slot_worker: _SlotWorker, status: int, events: list[Event], *, supervisor_died: bool
    ) -> None:
        while self._receive_from_worker(slot_worker, events):
            pass
        self._close_link(slot_worker)
        if slot_worker.pidfd >= 0:
            os.close(slot_worker.pidfd)
            slot_worker.pidfd = -1
        if supervisor_died and slot_worker.next_worker is not None:  # handed over, but dead by now
            link, pidfd = slot_worker.next_worker
            link.close()
            os.close(pidfd)
            slot_worker.next_worker = None
        if slot_worker.output is None:
            return
        slot_worker.exit_reason = slot_worker.exit_reason or describe_exit(status)
        slot_worker.killed = was_killed(status)
        slot_worker.usage["exit"] = exit_status(status)
        if supervisor_died:
            slot_worker.is_closing = True
            slot_worker.output.finish()
        elif slot_worker.output.is_quiet():
            self._report_death(slot_worker, events)
            return
        else:
            slot_worker.output.end_call()
        slot_worker.output_deadline = time.monotonic() + OUTPUT_TIMEOUT_S

    def _report_death(self, slot_worker: _SlotWorker, events: list[Event]) -> None:
        assert slot_worker.output is not None
        slot_worker.output_deadline = _NEVER
        how = slot_worker.exit_reason or "died"
        tail = slot_worker.output.tail()
        events.append(Died(how, tail, slot_worker.number, slot_worker.killed, slot_worker.usage))
        slot_worker.usage = {}
        if self._is_loading(slot_worker) and not self._pool_died:
            self._pool_died = True  # the next workers would fail, too
            events.append(PoolDied(how, tail, slot_worker.killed))
        slot_worker.exit_reason = None
        if slot_worker.is_closing:
            slot_worker.output = None
            slot_worker.is_closing = False
        else:
            slot_worker.output.clear()
        self._refill(slot_worker, events)

    def _refill(self, slot_worker: _SlotWorker, events: list[Event]) -> None:
        if slot_worker.output is None and slot_worker.pipes is not None:
            slot_worker.output = Output(*slot_worker.pipes, self._log)
            slot_worker.pipes = None
        if slot_worker.next_worker is None or slot_worker.output is None or self._pool_died:
            return
        slot_worker.link, slot_worker.pidfd = slot_worker.next_worker
        slot_worker.next_worker = None
        self._links[slot_worker.link.fileno()] = slot_worker
        self._epoll.register(slot_worker.link, select.EPOLLIN)
        # Load during a warm-up round, not at the fork, so that its output is attributed to no call.
        if self._loads_per_worker:
            slot_worker.warm_rounds = min(slot_worker.warm_rounds, WARM_UP_ROUNDS)
            slot_worker.load_deadline = time.monotonic() + self._settings.load_timeout
        if slot_worker.warm_rounds <= WARM_UP_ROUNDS:
            self._send(slot_worker, {"warm": True}, b'{"x":1}')
        else:
            events.append(Loaded(slot_worker.number, self._sandbox_status))

    def _report_pool_death(self, reason: str, events: list[Event]) -> None:
        events.append(
            PoolDied(
                reason, self._output.tail(), self._killed, self._zygote_exit_reason is not None
            )
        )
        self._log.message(f"funker: the process that starts workers {reason}\n")

    def _on_drained(self, drained: list[Source], events: list[Event]) -> None:
        if self._output in drained:
            self._output_deadline = min(self._output_deadline, time.monotonic())
        for slot_worker in self._slot_workers:
            if slot_worker.output in drained and slot_worker.exit_reason is not None:
                self._report_death(slot_worker, events)

    def _reap_zygote(self) -> None:
        """Reap the zygote. The supervisors and workers exit with it, closing the control socket."""
        self._epoll.unregister(self._exit_fd)
        if self._listener >= 0:
            os.close(self._listener)  # the descriptor would stay readable
            self._listener = -1
        _, status = os.waitpid(self._pid, 0)
        self._zygote_exit_reason = describe_exit(status)
        self._killed = was_killed(status)
        self._output.finish()
        now = time.monotonic()
        # If the handler hasn't loaded, wait for the last output, which explains why. Otherwise
        # report at once, so that the replica stops accepting calls.
        self._output_deadline = now + (0 if self._sandbox_status else OUTPUT_TIMEOUT_S)
        self._exit_deadline = now + _SHUTDOWN_TIMEOUT_S
