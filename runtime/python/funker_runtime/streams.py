"""Streams bodies to workers, and answers from workers, each over a separate socket.

The other ends are `codec/result_stream.py` and `codec/request_stream.py`.
"""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections import deque
from collections.abc import Iterator

import zmq

from funker_runtime.events import AnswerPart, BodyTaken

#: Bytes to read at once.
READ = 128 * 1024
#: Seconds to wait after a small read, to collect small parts.
REST_S = 0.002
_SMALL = 16 * 1024
_NEVER = float("inf")


class AnswerStreams:
    """Reads answers as far as the callers have room; then the kernel's buffer stops the worker.

    At the end of its answer, the worker waits for the front to close the socket.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._answers: dict[int, _Answer] = {}

    def begin(self, slot: int, fd: int) -> None:
        """Add the answer of a slot. Reading starts with `admit`."""
        self.close(slot)
        self._answers[slot] = _Answer(slot, fd)

    def admit(self, slot: int, room: int) -> None:
        """Read up to byte `room` of the answer."""
        if (answer := self._answers.get(slot)) is not None:
            answer.room = room
            if answer.rests_until == _NEVER:
                self._watch(answer)

    def close(self, slot: int) -> None:
        if (answer := self._answers.pop(slot, None)) is not None:
            answer.socket.close()  # also removes it from the epoll

    def wakeup(self) -> float:
        return min((answer.rests_until for answer in self._answers.values()), default=_NEVER)

    def events(self) -> list[AnswerPart]:
        now = time.monotonic()
        happened = []
        for answer in self._answers.values():
            if answer.rests_until <= now:
                answer.rests_until = _NEVER
                self._watch(answer)
        ready = {fd for fd, _ in self._epoll.poll(0)}
        for answer in [each for each in self._answers.values() if each.socket.fileno() in ready]:
            if (made := self._read(answer)) is None:
                continue
            happened.append(made)
            if len(made.data) < _SMALL:
                answer.rests_until = now + REST_S
            self._watch(answer)
        return happened

    def rest(self, slot: int) -> Iterator[AnswerPart]:
        """Read the rest from a dead worker's socket."""
        answer = self._answers.get(slot)
        while answer is not None and answer.read < answer.room and (made := self._read(answer)):
            yield made

    def _read(self, answer: _Answer) -> AnswerPart | None:
        """Read a part, if any. Close the socket at the end."""
        try:
            limit = min(READ, answer.room - answer.read)
            data = answer.socket.recv(limit, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return None
        except OSError:
            data = b""
        if not data:
            self.close(answer.slot)
            return None
        answer.read += len(data)
        return AnswerPart(data, answer.slot)

    def _watch(self, answer: _Answer) -> None:
        """Poll the socket if the caller has room and the answer doesn't rest."""
        watched = answer.read < answer.room and answer.rests_until == _NEVER
        if watched != answer.is_watched:
            answer.is_watched = watched
            if watched:
                self._epoll.register(answer.socket, select.EPOLLIN)
            else:
                self._epoll.unregister(answer.socket)


class _Answer:
    def __init__(self, slot: int, fd: int) -> None:
        self.slot = slot
        self.socket = socket.socket(fileno=fd)
        self.read = self.room = 0
        self.is_watched = False
        self.rests_until = _NEVER


class BodyStreams:
    """Writes bodies as fast as the workers read.

    A worker reads to the end of file, and must not take a broken-off body for a whole one. So
    `begin` puts an unread byte into the socket: if the front closes the socket with unread data,
    the worker's read fails with ECONNRESET.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._bodies: dict[int, _Body] = {}

    def begin(self, slot: int) -> socket.socket:
        """Add the body of a slot's call. Return the worker's end, which the caller has to close."""
        self.close(slot)
        ours, workers = socket.socketpair()
        ours.setblocking(False)
        workers.send(b"x")
        self._bodies[slot] = _Body(slot, ours)
        self._epoll.register(ours, 0)
        return workers

    def feed(self, slot: int, data: bytes, *, last: bool) -> None:
        """Write `data` as soon as the worker has room. `last`: this ends the body."""
        if (body := self._bodies.get(slot)) is not None:
            body.waiting.append(memoryview(data))
            body.is_whole = last
            self._epoll.modify(body.socket, select.EPOLLOUT)

    def close(self, slot: int) -> None:
        """Break the body off, unless the worker has read everything."""
        if (body := self._bodies.pop(slot, None)) is not None:
            body.socket.close()

    def events(self) -> list[BodyTaken]:
        ready = dict(self._epoll.poll(0))
        bodies = [body for body in self._bodies.values() if body.socket.fileno() in ready]
        for body in bodies:
            if ready[body.socket.fileno()] & select.EPOLLHUP:
                self.close(body.slot)  # the worker is dead, or wants no more
        return [fed for body in bodies if (fed := self._write(body)) is not None]

    def _write(self, body: _Body) -> BodyTaken | None:
        if body.socket.fileno() < 0:
            return None
        before = body.size
        try:
            while body.waiting:
                sent = body.socket.send(body.waiting[0])
                body.size += sent
                body.waiting[0] = body.waiting[0][sent:]
                if not body.waiting[0]:
                    body.waiting.popleft()
        except BlockingIOError:
            pass
        except OSError:  # the next poll says why
            return None
        if not body.waiting:
            self._epoll.modify(body.socket, 0)
            if body.is_whole:
                with contextlib.suppress(OSError):
                    body.socket.shutdown(socket.SHUT_WR)
        return BodyTaken(body.size, body.slot) if body.size > before else None


class _Body:
    def __init__(self, slot: int, ours: socket.socket) -> None:
        self.slot = slot
        self.socket = ours
        self.waiting: deque[memoryview] = deque()
        #: Bytes read by the worker, and whether `waiting` ends the body.
        self.size = 0
        self.is_whole = False
