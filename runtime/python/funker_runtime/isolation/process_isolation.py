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

from funker_runtime import linux
from funker_runtime.events import AnswerBegun, Died, Event, Loaded, PoolDied
from funker_runtime.invocation import worker_link
from funker_runtime.isolation.worker_events import (
    OUTPUT_S,
    WARM_ROUNDS,
    event_from,
    exit_status,
    how_it_died,
    load_failure,
    was_killed,
)
from funker_runtime.sandbox import process_priorities
from funker_runtime.worker_output import Output

if TYPE_CHECKING:
    from funker.protocol.messages import Call
    from funker_runtime.log import Log, Source
    from funker_runtime.sandbox.shared_memory import Beginnings

#: Maximum messages to read from the control socket per poll.
_BATCH = 16
#: Maximum descriptors in one message.
_MAX_FDS = 4
#: How long all processes have to exit once the zygote has been killed or has died.
_END_S = 1.0

_NEVER = float("inf")


class _Seat:
    """A slot's current worker, and the next worker once it has been handed over."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.output: Output | None = None
        self.link: socket.socket | None = None
        self.pidfd = -1
        self.warm_rounds = 0
        #: How the worker died. None while it is alive.
        self.how: str | None = None
        self.killed = False
        self.process: dict[str, int] = {}
        #: The deadline for the dead worker's last output.
        self.output_by = _NEVER
        #: Whether the supervisor has died, which also closes the pipes.
        self.is_closing = False
        self.pipes: tuple[int, int] | None = None
        self.following: tuple[socket.socket, int] | None = None


class ProcessIsolation:
    """Manages the workers. `pid` is the zygote; it shares `control` with the supervisors."""

    def __init__(
        self,
        pid: int,
        tree: socket.socket,
        out: int,
        err: int,
        log: Log,
        begun: Beginnings,
        *,
        slots: int,
        max_body: int,
    ) -> None:
        self.leader = pid
        self._pid = pid
        self._tree = tree
        self._log = log
        self._begun = begun
        self._max_body = max_body
        self._output = Output(out, err, log)
        self._residue = ""
        #: Whether each worker loads the handler again, and whether a worker failed to.
        self._anew = self._pool_died = False
        # The kernel asks here whether a call may change a process's scheduling.
        self._listener = -1
        self._seats = [_Seat(number) for number in range(slots)]
        self._links: dict[int, _Seat] = {}
        self._ended: str | None = None  # how the zygote died
        self._killed = False
        self._output_by = _NEVER
        #: The deadline for the supervisors and workers to exit after the zygote's death.
        self._gone_by = _NEVER
        self._death_watch = linux.death_watch(pid)
        # Expose a single descriptor, because the cost of the main loop's poll grows with each one.
        self._epoll = select.epoll()
        for fd in (tree.fileno(), self._death_watch, log.ended):
            self._epoll.register(fd, select.EPOLLIN)

    def watch(self, poller: zmq.Poller) -> None:
        poller.register(self._epoll.fileno(), zmq.POLLIN)

    def wakeup(self) -> float:
        return min(self._output_by, self._gone_by, *(seat.output_by for seat in self._seats))

    def events(self, ready: dict[Any, int]) -> list[Event]:
        happened: list[Event] = []
        if self._epoll.fileno() in ready:
            fds = [fd for fd, _ in self._epoll.poll(0)]
            for fd in fds:
                if (seat := self._links.get(fd)) is not None:
                    self._receive_from_worker(seat, happened)
            if self._listener in fds:
                process_priorities.judge(self._listener)
            if self._tree.fileno() in fds:
                self._receive_news(happened)
            if self._death_watch in fds:
                self._bury_zygote()
            if self._log.ended in fds:
                self._note_endings(self._log.endings(), happened)
        now = time.monotonic()
        for seat in self._seats:
            if now >= seat.output_by:
                self._settle(seat, happened)
        if now >= self._output_by:
            self._output_by = _NEVER
            self._end_of_all(self._ended or "died", happened)
        if now >= self._gone_by:
            self._gone_by = _NEVER
            for seat in self._seats:
                self._on_death(seat, signal.SIGKILL, happened, last=True)
        return happened

    def start(self, call: Call, slot: int, body: bytes | socket.socket) -> None:
        seat = self._seats[slot]
        assert seat.output is not None
        seat.output.begin(call.id)
        self._begun.note(slot)
        self._send(seat, {"call": worker_link.call_header(call)}, body)

    def release(self, slot: int) -> None:
        """Do nothing: these workers exit on their own."""

    def kill(self, slot: int = 0) -> None:
        """Kill a worker, whose supervisor then kills its children. While loading, kill the zygote."""
        seat = self._seats[slot]
        if seat.pidfd >= 0:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(seat.pidfd, signal.SIGKILL)
        elif not self._residue:
            self._kill_zygote()

    def close(self) -> None:
        self._kill_zygote()
        until = time.monotonic() + _END_S
        while (left := until - time.monotonic()) > 0:
            if select.select([self._tree], [], [], left)[0] and not self._tree.recv(1):
                return

    def _kill_zygote(self) -> None:
        if self._ended is None:
            os.kill(self._pid, signal.SIGKILL)

    def _send(self, seat: _Seat, message: dict[str, Any], body: bytes | socket.socket) -> None:
        # If the worker has died, its exit event fails the call.
        if seat.link is not None:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                worker_link.send(seat.link, message, body)

    def _receive_from_worker(self, seat: _Seat, happened: list[Event]) -> bool:
        """Process one message. Return whether more may be pending."""
        if seat.link is None:
            return False
        try:
            received = worker_link.receive(
                seat.link, flags=socket.MSG_DONTWAIT, limit=self._max_body + 1
            )
            if received is None:
                self._unlink(seat)
                return False
            message, body = received
            if "warm" in message:
                self._warm(seat, happened)
                return True
            if self._is_loading(seat) and "failed" in message:
                self._pool_died = True
                happened.append(load_failure(message["failed"], self._output.note))
                return False
            assert seat.output is not None
            happened.append(event_from(message, body, seat.number, seat.output.note))
            if type(happened[-1]) is AnswerBegun:
                return True
        except BlockingIOError:
            return False
        except (ValueError, RecursionError, TypeError, KeyError) as error:
            self._log.note(f"funker: a worker was killed: {error}\n")
            self.kill(seat.number)
        self._unlink(seat)  # the worker sends nothing more
        return False

    def _warm(self, seat: _Seat, happened: list[Event]) -> None:
        seat.warm_rounds += 1
        if seat.warm_rounds <= WARM_ROUNDS:
            self._send(seat, {"warm": True}, b'{"x":1}')
        elif seat.warm_rounds == WARM_ROUNDS + 1:
            happened.append(Loaded(seat.number, self._residue))

    def _is_loading(self, seat: _Seat) -> bool:
        """Return whether the slot's worker is still loading the handler."""
        return self._anew and seat.warm_rounds <= WARM_ROUNDS

    def _unlink(self, seat: _Seat) -> None:
        if seat.link is not None:
            del self._links[seat.link.fileno()]
            self._epoll.unregister(seat.link)
            seat.link.close()
            seat.link = None

    def _receive_news(self, happened: list[Event]) -> None:
        for _ in range(_BATCH):
            try:
                data, fds = linux.receive(
                    self._tree, worker_link.MAX_CONTROL, fds=_MAX_FDS, flags=socket.MSG_DONTWAIT
                )
            except BlockingIOError:
                return
            if not data:
                self._epoll.unregister(self._tree)
                self._gone_by = min(self._gone_by, time.monotonic())
                return
            match json.loads(data):
                case {"slot": int(number)} as news:
                    self._on_news(self._seats[number], news, fds, happened)
                case {"loaded": str(residue), "anew": bool(anew)}:
                    self._residue = residue
                    self._anew = anew
                    for fd in fds:
                        self._listener = fd
                        self._epoll.register(fd, select.EPOLLIN)
                case {"failed": failure}:
                    happened.append(load_failure(failure, self._output.note))

    def _on_news(
        self, seat: _Seat, news: dict[str, Any], fds: list[int], happened: list[Event]
    ) -> None:
        if "pipes" in news:
            seat.pipes = fds[0], fds[1]
        if "left" in news:
            self._end_of_all(f"can't get rid of {news['left']}", happened)
        if "supervisor" in news:
            # Its workers died with it. The next supervisor creates new pipes.
            self._on_death(seat, news["supervisor"], happened, last=True)
        if "died" in news:
            if "cpu_us" in news:
                seat.process["cpu_us"] = news["cpu_us"]
            self._on_death(seat, news["died"], happened, last=False)
        if "next" in news:
            link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET, 0, fileno=fds[0])
            seat.following = link, fds[1]
        if seat.how is None:
            self._refill(seat, happened)

    def _on_death(self, seat: _Seat, status: int, happened: list[Event], *, last: bool) -> None:
        while self._receive_from_worker(seat, happened):
            pass
        self._unlink(seat)
        if seat.pidfd >= 0:
            os.close(seat.pidfd)
            seat.pidfd = -1
        if last and seat.following is not None:  # handed over, but dead by now
            link, pidfd = seat.following
            link.close()
            os.close(pidfd)
            seat.following = None
        if seat.output is None:
            return
        seat.how = seat.how or how_it_died(status)
        seat.killed = was_killed(status)
        seat.process["exit"] = exit_status(status)
        if last:
            seat.is_closing = True
            seat.output.finish()
        elif seat.output.is_quiet():
            self._settle(seat, happened)
            return
        else:
            seat.output.end_call()
        seat.output_by = time.monotonic() + OUTPUT_S

    def _settle(self, seat: _Seat, happened: list[Event]) -> None:
        assert seat.output is not None
        seat.output_by = _NEVER
        how = seat.how or "died"
        tail = seat.output.tail()
        happened.append(Died(how, tail, seat.number, seat.killed, seat.process))
        seat.process = {}
        if self._is_loading(seat) and not self._pool_died:
            self._pool_died = True  # the next workers would fail, too
            happened.append(PoolDied(how, tail, seat.killed))
        seat.how = None
        if seat.is_closing:
            seat.output = None
            seat.is_closing = False
        else:
            seat.output.clear()
        self._refill(seat, happened)

    def _refill(self, seat: _Seat, happened: list[Event]) -> None:
        if seat.output is None and seat.pipes is not None:
            seat.output = Output(*seat.pipes, self._log)
            seat.pipes = None
        if seat.following is None or seat.output is None or self._pool_died:
            return
        (seat.link, seat.pidfd), seat.following = seat.following, None
        self._links[seat.link.fileno()] = seat
        self._epoll.register(seat.link, select.EPOLLIN)
        # Load during a warm-up round, not at the fork, so that its output is attributed to no call.
        if self._anew:
            seat.warm_rounds = min(seat.warm_rounds, WARM_ROUNDS)
        if seat.warm_rounds <= WARM_ROUNDS:
            self._send(seat, {"warm": True}, b'{"x":1}')
        else:
            happened.append(Loaded(seat.number, self._residue))

    def _end_of_all(self, why: str, happened: list[Event]) -> None:
        happened.append(PoolDied(why, self._output.tail(), self._killed, self._ended is not None))
        self._log.note(f"funker: the process that starts workers {why}\n")

    def _note_endings(self, ended: list[Source], happened: list[Event]) -> None:
        if self._output in ended:
            self._output_by = min(self._output_by, time.monotonic())
        for seat in self._seats:
            if seat.output in ended and seat.how is not None:
                self._settle(seat, happened)

    def _bury_zygote(self) -> None:
        """Reap the zygote. The supervisors and workers exit with it, closing the control socket."""
        self._epoll.unregister(self._death_watch)
        if self._listener >= 0:
            os.close(self._listener)  # the descriptor would stay readable
            self._listener = -1
        _, status = os.waitpid(self._pid, 0)
        self._ended = how_it_died(status)
        self._killed = was_killed(status)
        self._output.finish()
        now = time.monotonic()
        # The last output says why a handler can't be loaded. With a loaded handler, no more calls
        # may come.
        self._output_by, self._gone_by = now + (0 if self._residue else OUTPUT_S), now + _END_S
