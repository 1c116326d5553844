"""Who waits for which call or question of a connection.

Threads wait for a lock, coroutines for a future. All transports share the rest: the first part of
a streamed answer wakes the caller with a reader, an outcome stops the upload of the call's body,
and a connection that ends wakes all callers.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from funker.client.transport.router_session import AnswerRead, CancelAsked, Event
from funker.client.transport.stream_reader import AnswerReader, Outcome
from funker.protocol.messages import Error, Part


class Waiter(Protocol):
    def end(self, outcome: Outcome | AnswerReader) -> None: ...


class Upload(Protocol):
    """Reads the body of one call, as far as the function takes it."""

    def admit(self, room: int) -> None: ...
    def stop(self) -> None: ...


class WaitingRoom:
    """Gives each waiting caller its answer, as a connection receives them.

    Calls are known by their id, questions by their number. `tell` passes a caller's events to the
    connection, and `reader` is the class for streamed answers. Any thread may `enter` and `leave`;
    only the connection's thread may call the other methods.
    """

    def __init__(
        self, tell: Callable[[Event], None], *, reader: type[AnswerReader] = AnswerReader
    ) -> None:
        #: Why no call can be made any more.
        self.closed: Error | None = None
        self._tell = tell
        self._reader = reader
        self._waiters: dict[str | int, Waiter] = {}
        self._readers: dict[str | int, AnswerReader] = {}
        self._uploads: dict[str | int, Upload] = {}

    def enter(self, key: str | int, waiter: Waiter, upload: Upload | None = None) -> Error | None:
        """Wait for an outcome. Returns the reason instead if no call can be made any more."""
        if upload is not None:
            self._uploads[key] = upload
        self._waiters[key] = waiter
        # Checked last: `close` sets it before it looks for waiters.
        if self.closed is None:
            return None
        self.finish(key, self.closed)
        return self.closed.replace(retry_safe=True)

    def leave(self, key: str | int) -> Waiter | None:
        """Stop waiting. Returns the waiter, or None if already woken."""
        return self._waiters.pop(key, None)

    def admit(self, id: str, room: int) -> None:
        """The function takes the call's body up to `room` bytes from its beginning."""
        if (upload := self._uploads.get(id)) is not None:
            upload.admit(room)

    def ask_back(self, id: str) -> None:
        """The caller is to end this visit soon."""
        if (reader := self._readers.get(id)) is not None:
            reader.is_asked_back = True

    def deliver(self, part: Part) -> None:
        id = part.id
        if (reader := self._readers.get(id)) is None:
            if (waiter := self._waiters.pop(id, None)) is None:
                return  # the caller has left
            reader = self._readers[id] = self._reader(part, lambda room: self._read_on(id, room))
            waiter.end(reader)
        reader.end(part)

    def finish(self, key: str | int, outcome: Outcome) -> None:
        if (upload := self._uploads.pop(key, None)) is not None:
            upload.stop()
        if (reader := self._readers.pop(key, None)) is not None:
            reader.end(outcome)
        elif (waiter := self._waiters.pop(key, None)) is not None:
            waiter.end(outcome)

    def close(self, why: Error) -> None:
        """End all calls and questions with this error, and refuse new ones."""
        self.closed = why
        for key in [*self._waiters, *self._readers, *self._uploads]:
            self.finish(key, why)

    def _read_on(self, id: str, room: int | None) -> None:
        if self.closed is None:
            self._tell(CancelAsked(id) if room is None else AnswerRead(id, room))
