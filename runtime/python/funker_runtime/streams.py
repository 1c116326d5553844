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

from funker_runtime.events import BodyConsumed, ResultChunk

#: Maximum bytes per read.
READ_SIZE = 128 * 1024
#: How long to pause reading after a small read, so that small chunks are coalesced.
COALESCE_DELAY_S = 0.002
#: A read of fewer bytes than this counts as small.
_SMALL_READ_BYTES = 16 * 1024
_NEVER = float("inf")


class ResultStreams:
    """Reads streamed results, up to each caller's flow control window.

    Beyond the window, the socket buffer fills up and applies backpressure to the worker. At the end
    of its result, the worker waits for the main process to close the socket.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._streams: dict[int, _ResultStream] = {}

    def begin(self, slot: int, fd: int) -> None:
        """Add a slot's result stream. Reading starts with `extend_window`."""
        self.close(slot)
        self._streams[slot] = _ResultStream(slot, fd)

    def extend_window(self, slot: int, window_end: int) -> None:
        """Allow reading the result up to byte offset `window_end`."""
        if (stream := self._streams.get(slot)) is not None:
            stream.window_end = window_end
            if stream.paused_until == _NEVER:
                self._update_polling(stream)

    def close(self, slot: int) -> None:
        if (stream := self._streams.pop(slot, None)) is not None:
            stream.socket.close()  # also removes it from the epoll

    def wakeup(self) -> float:
        return min((stream.paused_until for stream in self._streams.values()), default=_NEVER)

    def events(self) -> list[ResultChunk]:
        now = time.monotonic()
        chunks = []
        for stream in self._streams.values():
            if stream.paused_until <= now:
                stream.paused_until = _NEVER
                self._update_polling(stream)
        ready = {fd for fd, _ in self._epoll.poll(0)}
        readable = [stream for stream in self._streams.values() if stream.socket.fileno() in ready]
        for stream in readable:
            if (chunk := self._read(stream)) is None:
                continue
            chunks.append(chunk)
            if len(chunk.data) < _SMALL_READ_BYTES:
                stream.paused_until = now + COALESCE_DELAY_S
            self._update_polling(stream)
        return chunks

    def drain(self, slot: int) -> Iterator[ResultChunk]:
        """Yield the chunks that are left in a dead worker's socket."""
        stream = self._streams.get(slot)
        while (
            stream is not None
            and stream.bytes_read < stream.window_end
            and (chunk := self._read(stream))
        ):
            yield chunk

    def _read(self, stream: _ResultStream) -> ResultChunk | None:
        """Read a chunk, or return None if there is none. Closes the socket at EOF."""
        try:
            limit = min(READ_SIZE, stream.window_end - stream.bytes_read)
            data = stream.socket.recv(limit, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return None
        except OSError:
            data = b""
        if not data:
            self.close(stream.slot)
            return None
        stream.bytes_read += len(data)
        return ResultChunk(data, stream.slot)

    def _update_polling(self, stream: _ResultStream) -> None:
        """Poll the socket only while the window is open and reading isn't paused."""
        watched = stream.bytes_read < stream.window_end and stream.paused_until == _NEVER
        if watched != stream.is_watched:
            stream.is_watched = watched
            if watched:
                self._epoll.register(stream.socket, select.EPOLLIN)
            else:
                self._epoll.unregister(stream.socket)


class _ResultStream:
    def __init__(self, slot: int, fd: int) -> None:
        self.slot = slot
        self.socket = socket.socket(fileno=fd)
        self.bytes_read = 0
        self.window_end = 0
        self.is_watched = False
        self.paused_until = _NEVER


class BodyStreams:
    """Writes streamed request bodies as fast as the workers read them.

    A worker reads until EOF, and must not mistake a truncated body for a complete one. `begin`
    therefore leaves an unread byte in the main process's end. Closing a socket with unread data
    makes the worker's read fail with ECONNRESET.
    """

    def __init__(self, poller: zmq.Poller) -> None:
        self._epoll = select.epoll()
        poller.register(self._epoll.fileno(), zmq.POLLIN)
        self._bodies: dict[int, _BodyStream] = {}

    def begin(self, slot: int) -> socket.socket:
        """Add a slot's body stream. Return the worker's end, which the caller must close."""
        self.close(slot)
        main_end, worker_end = socket.socketpair()
        main_end.setblocking(False)
        worker_end.send(b"x")
        self._bodies[slot] = _BodyStream(slot, main_end)
        self._epoll.register(main_end, 0)
        return worker_end

    def feed(self, slot: int, data: bytes, *, last: bool) -> None:
        """Queue `data` until the worker can read it. `last` marks the final chunk."""
        if (body := self._bodies.get(slot)) is not None:
            body.pending.append(memoryview(data))
            body.is_complete = last
            self._epoll.modify(body.socket, select.EPOLLOUT)

    def close(self, slot: int) -> None:
        """Close the stream, which aborts the body unless the worker has read all of it."""
        if (body := self._bodies.pop(slot, None)) is not None:
            body.socket.close()

    def events(self) -> list[BodyConsumed]:
        ready = dict(self._epoll.poll(0))
        bodies = [body for body in self._bodies.values() if body.socket.fileno() in ready]
        for body in bodies:
            if ready[body.socket.fileno()] & select.EPOLLHUP:
                self.close(body.slot)  # the worker has died or closed its end
        return [event for body in bodies if (event := self._write(body)) is not None]

    def _write(self, body: _BodyStream) -> BodyConsumed | None:
        if body.socket.fileno() < 0:
            return None
        previous_size = body.size
        try:
            while body.pending:
                sent = body.socket.send(body.pending[0])
                body.size += sent
                body.pending[0] = body.pending[0][sent:]
                if not body.pending[0]:
                    body.pending.popleft()
        except BlockingIOError:
            pass
        except OSError:  # the next poll reports EPOLLHUP
            return None
        if not body.pending:
            self._epoll.modify(body.socket, 0)
            if body.is_complete:
                with contextlib.suppress(OSError):
                    body.socket.shutdown(socket.SHUT_WR)
        return BodyConsumed(body.size, body.slot) if body.size > previous_size else None


class _BodyStream:
    def __init__(self, slot: int, sock: socket.socket) -> None:
        self.slot = slot
        self.socket = sock
        self.pending: deque[memoryview] = deque()
        #: Bytes written to the worker so far.
        self.size = 0
        #: Whether the final chunk has been queued.
        self.is_complete = False
