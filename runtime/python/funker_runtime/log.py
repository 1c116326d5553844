"""The replica's log: the workers' output, line by line, tagged with the call's id.

    {"time":"2026-01-31T12:00:00.123456Z","function":"add","call":"…","stream":"stdout","text":"hi"}

A line with a secret also has the field `masked`, which Funker quotes instead of `text`.

On a terminal, output passes unchanged. So it does with FUNKER_LOG=plain, except that a function
with secrets logs whole lines, and a line with a secret in the form above.

A background thread reads the workers' output (`worker_output`) and writes the lines, so the main
loop never blocks. Each call may log a limited number of bytes, and a final line reports how many
were dropped. If stdout blocks, the log applies backpressure to the workers for `MAX_STALL_S` and
then drops their output, so that a blocked log can't hold up calls.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Protocol

from funker.protocol.defaults import MAX_LOG_LINE_BYTES
from funker.util.redaction import MASK

#: Maximum bytes per read.
READ_SIZE = 65536
#: Maximum bytes per write. After poll(), a write of up to PIPE_BUF bytes never blocks.
WRITE_SIZE = 4096
#: High-water mark of unwritten bytes. Above it, the log stops reading from workers.
HIGH_WATER_BYTES = 256 * 1024
#: How long reading stays paused while stdout accepts nothing. After that, output is dropped.
MAX_STALL_S = 0.1
#: How long an exit waits for a log that is busy, but not blocked. Masking the secrets in 1 MiB
#: takes half a second on a slow core.
MAX_FLUSH_S = 5.0
#: Maximum bytes to drain from a dead worker's pipe: the largest pipe capacity. A limit is needed
#: because the worker's children may keep writing.
MAX_DRAIN_BYTES = 1024 * 1024
#: A longer line of a plain log is broken if it has to be searched for secrets.
MAX_PLAIN_LINE_BYTES = 1024 * 1024

STREAM_NAMES = {1: "stdout", 2: "stderr"}

_encode = json.JSONEncoder(ensure_ascii=False).encode


class Source(Protocol):
    """An output that the log thread reads. See `worker_output.Output`."""

    is_processing: bool
    #: Held for each read.
    read_lock: threading.Lock

    @property
    def fds(self) -> Iterable[int]: ...
    def add(self, fd: int, data: bytes) -> None: ...
    def end(self) -> None: ...
    def close(self) -> None: ...


class Log:
    """The thread that reads all worker output and writes it to this process's stdout and stderr.

    `limit` is in bytes per call. When an output has been fully drained, the descriptor `drained_fd`
    becomes readable, and `take_drained` returns that output. `mask` hides the secrets in a line,
    and is None if there are none.
    """

    def __init__(
        self, function: str, *, plain: bool, limit: int, mask: Callable[[str], str] | None = None
    ) -> None:
        self.limit = limit
        #: An unterminated line is logged once it is this long.
        self.max_line_bytes = MAX_PLAIN_LINE_BYTES if plain else MAX_LOG_LINE_BYTES
        self._is_raw = plain and (mask is None or os.isatty(1))
        self._mask = str if mask is None or self._is_raw else mask
        self._function = _encode(function)
        self._plain = plain
        self._wakeup_read_fd, self._wakeup_write_fd = os.pipe()
        self.drained_fd, self._drained_write_fd = os.pipe()
        for fd in (self._wakeup_read_fd, self._wakeup_write_fd, self.drained_fd):
            os.set_blocking(fd, False)
        self._tasks: deque[Callable[[], None]] = deque()
        self._drained: deque[Source] = deque()
        self._sources: dict[int, Source] = {}
        self._buffers = {1: bytearray(), 2: bytearray()}
        self._written = threading.Event()
        self._written.set()
        # Keeps `_written` from being set while a newly queued task has yet to run.
        self._tasks_lock = threading.Lock()
        #: When the buffer passed its high-water mark. None while below it.
        self._full_since: float | None = None
        self._last_write_at = time.monotonic()
        threading.Thread(target=self._run, name="log", daemon=True).start()

    def watch(self, output: Source) -> None:
        self.run_in_thread(lambda: self._sources.update(dict.fromkeys(output.fds, output)))

    def finish(self, output: Source) -> None:
        self.run_in_thread(lambda: self._finish(output))

    def end_call(self, output: Source) -> None:
        """Drain a dead worker's output before another worker reuses its pipes."""
        self.run_in_thread(lambda: self._end_call(output))

    def message(self, text: str, call: str | None = None, after: Source | None = None) -> None:
        """Log a message from the main process, optionally tagged with a call's id. Never blocks.

        Output that is pending in `after` is logged first.
        """
        if after is not None:
            self.run_in_thread(functools.partial(self._drain, after))
        for line in text.splitlines():
            self.run_in_thread(functools.partial(self.line, line, call=call, stream=2))

    def take_drained(self) -> list[Source]:
        with contextlib.suppress(BlockingIOError):
            os.read(self.drained_fd, READ_SIZE)
        outputs = []
        while self._drained:
            outputs.append(self._drained.popleft())
        return outputs

    def flush(self, seconds: float) -> None:
        """Wait until all lines are written. Give up if stdout accepts nothing for `seconds`."""
        deadline = time.monotonic() + MAX_FLUSH_S
        while not self._written.wait(seconds) and time.monotonic() < deadline:
            # A slow reader also leaves the pipe full most of the time.
            is_stalled = time.monotonic() - self._last_write_at >= seconds
            if is_stalled and any(self._buffers.values()) and not self._write_poller().poll(0):
                return

    def run_in_thread(self, task: Callable[[], None]) -> None:
        """Run a task in the log thread, after all earlier tasks."""
        with self._tasks_lock:
            self._tasks.append(task)
            self._written.clear()
        with contextlib.suppress(BlockingIOError):  # the pipe is full, so the thread will wake up
            os.write(self._wakeup_write_fd, b"x")

    def _run(self) -> None:
        while True:
            for fd, event in self._poll():
                if fd == self._wakeup_read_fd:
                    os.read(self._wakeup_read_fd, READ_SIZE)
                    self._run_tasks()
                elif fd in STREAM_NAMES:
                    self._write(fd)
                elif event and fd in self._sources:
                    self._read(fd)
            with self._tasks_lock:
                if not (self._tasks or any(self._buffers.values())):
                    self._written.set()

    def _poll(self) -> list[tuple[int, int]]:
        """Poll for work. Worker pipes are left out while backpressure applies."""
        poller = self._write_poller()
        poller.register(self._wakeup_read_fd, select.POLLIN)
        delay = self._stall_remaining_s()
        if delay <= 0:
            for fd in self._sources:
                poller.register(fd, select.POLLIN)
        return poller.poll(delay * 1000 if delay > 0 else None)

    def _write_poller(self) -> select.poll:
        poller = select.poll()
        for fd, buffer in self._buffers.items():
            if buffer:
                poller.register(fd, select.POLLOUT)
        return poller

    def _stall_remaining_s(self) -> float:
        """Return the remaining seconds of backpressure, or at most 0 if there is none."""
        if self._full_since is None:
            return 0.0
        return max(self._full_since, self._last_write_at) + MAX_STALL_S - time.monotonic()

    def is_blocked(self) -> bool:
        """Return whether new output must be dropped because stdout is still blocked."""
        if self._full_since is None or self._stall_remaining_s() > 0:
            return False
        # Try to write before deciding: this thread may just have been starved of CPU time.
        writable = self._write_poller().poll(0)
        for fd, _ in writable:
            self._write(fd)
        return not writable

    def _run_tasks(self) -> None:
        while self._tasks:
            self._tasks.popleft()()

    def _read(self, fd: int) -> bytes:
        output = self._sources[fd]
        with output.read_lock:
            output.is_processing = True
            try:
                data = os.read(fd, READ_SIZE)
                if not data:
                    del self._sources[fd]  # a handler may close stdout and continue
                output.add(fd, data)
            except BlockingIOError:
                return b""
            finally:
                output.is_processing = False
        return data

    def _finish(self, output: Source) -> None:
        self._drain(output)
        for fd in output.fds:
            self._sources.pop(fd, None)
        output.close()
        self._notify_drained(output)

    def _end_call(self, output: Source) -> None:
        self._drain(output)
        output.end()
        self._notify_drained(output)

    def _drain(self, output: Source) -> None:
        for fd in output.fds:
            remaining = MAX_DRAIN_BYTES
            while remaining > 0 and fd in self._sources and (data := self._read(fd)):
                remaining -= len(data)

    def _notify_drained(self, output: Source) -> None:
        self._drained.append(output)
        os.write(self._drained_write_fd, b"x")

    def line(self, text: str, *, call: str | None, stream: int, original: bytes = b"") -> None:
        """Log a line, given without its newline. A long line is split into several records.

        `original` has the bytes from which the text was decoded, for the plain format.
        """
        masked = self._mask(text)
        if self._plain and masked == text:
            self._enqueue((original or text.encode(errors="replace")) + b"\n", stream)
            return
        prefix = f'{{"time":"{_timestamp()}","function":{self._function},"call":{_encode(call)}'
        prefix += f',"stream":"{STREAM_NAMES[stream]}","text":'
        suffix = "" if masked == text else f',"masked":{_encode(masked)}'
        pieces = [text]
        while pieces:
            piece = pieces.pop()
            line = f"{prefix}{_encode(piece)}{suffix}}}\n".encode(errors="replace")
            if len(line) > MAX_LOG_LINE_BYTES:
                if suffix:  # the split may cut a secret, so no piece may be quoted
                    suffix = f',"masked":"{MASK}"'
                middle = len(piece) // 2
                pieces += [piece[middle:], piece[:middle]]
            else:
                self._enqueue(line, stream)

    def raw(self, data: bytes, stream: int) -> bool:
        """Pass bytes through unchanged and return True, unless the log needs whole lines."""
        if self._is_raw:
            self._enqueue(data, stream)
        return self._is_raw

    def _enqueue(self, data: bytes, stream: int) -> None:
        if self.is_blocked():
            return
        self._written.clear()
        self._buffers[stream] += data
        self._update_backpressure()

    def _update_backpressure(self) -> None:
        if sum(map(len, self._buffers.values())) < HIGH_WATER_BYTES:
            self._full_since = None
        elif self._full_since is None:
            self._full_since = time.monotonic()

    def _write(self, stream: int) -> None:
        buffer = self._buffers[stream]
        try:
            del buffer[: os.write(stream, buffer[:WRITE_SIZE])]
        except BlockingIOError:
            return
        except OSError:  # a closed terminal or a full disk must not fail a call
            buffer.clear()
        self._last_write_at = time.monotonic()
        self._update_backpressure()


def _timestamp() -> str:
    seconds, fraction = divmod(time.time_ns() // 1000, 1_000_000)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{fraction:06d}Z"
