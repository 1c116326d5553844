"""Streams request bodies to workers and results from workers, each over its own socket.

The worker's ends are in `codec/request_stream.py` and `codec/result_stream.py`.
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

#: Maximum bytes per read.
READ = 128 * 1024
#: How long to pause reading after a small read, so that small chunks are coalesced.
REST_S = 0.002
#: A read of fewer bytes than this counts as small.
_SMALL = 16 * 1024
_NEVER = float("inf")


class AnswerStreams:
    """Reads streamed results, up to each caller's flow control window.

    Beyond the window, the socket buffer fills up and applies backpressure to the worker. At the end
    of its result, the worker waits for the main process to close the socket.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._answers: dict[int, _Answer] = {}

    def begin(self, slot: int, fd: int) -> None:
        """Add a slot's result stream. Reading starts with `extend_window`."""
        self.close(slot)
        self._answers[slot] = _Answer(slot, fd)

    def admit(self, slot: int, room: int) -> None:
        """Allow reading the result up to byte offset `window_end`."""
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
        """Yield the chunks that are left in a dead worker's socket."""
        answer = self._answers.get(slot)
        while answer is not None and answer.read < answer.room and (made := self._read(answer)):
            yield made

    def _read(self, answer: _Answer) -> AnswerPart | None:
        """Read a chunk, or return None if there is none. Closes the socket at EOF."""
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
        """Poll the socket only while the window is open and reading isn't paused."""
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
    """Writes streamed request bodies as fast as the workers read them.

    A worker reads until EOF, and must not mistake a truncated body for a complete one. `begin`
    therefore leaves an unread byte in the main process's end. Closing a socket with unread data
    makes the worker's read fail with ECONNRESET.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._bodies: dict[int, _Body] = {}

    def begin(self, slot: int) -> socket.socket:
        """Add a slot's body stream. Return the worker's end, which the caller must close."""
        self.close(slot)
        ours, workers = socket.socketpair()
        ours.setblocking(False)
        workers.send(b"x")
        self._bodies[slot] = _Body(slot, ours)
        self._epoll.register(ours, 0)
        return workers

    def feed(self, slot: int, data: bytes, *, last: bool) -> None:
        """Queue `data` until the worker can read it. `last` marks the final chunk."""
        if (body := self._bodies.get(slot)) is not None:
            body.waiting.append(memoryview(data))
            body.is_whole = last
            self._epoll.modify(body.socket, select.EPOLLOUT)

    def close(self, slot: int) -> None:
        """Close the stream, which aborts the body unless the worker has read all of it."""
        if (body := self._bodies.pop(slot, None)) is not None:
            body.socket.close()

    def events(self) -> list[BodyTaken]:
        ready = dict(self._epoll.poll(0))
        bodies = [body for body in self._bodies.values() if body.socket.fileno() in ready]
        for body in bodies:
            if ready[body.socket.fileno()] & select.EPOLLHUP:
                self.close(body.slot)  # the worker has died or closed its end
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
        except OSError:  # the next poll reports EPOLLHUP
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
        #: Bytes written to the worker so far.
        self.size = 0
        #: Whether the final chunk has been queued.
        self.is_whole = False
