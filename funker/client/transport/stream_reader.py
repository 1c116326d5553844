"""Reads streamed answers, for threads.

The reader accepts `WINDOW` bytes beyond what the caller has read. A slow caller therefore slows the
function down, and needs no more memory.
"""

from __future__ import annotations

import contextlib
import queue
from collections.abc import Callable, Iterator

from funker.protocol.flow_control import WINDOW
from funker.protocol.messages import Error, Part, Pong, Reply, Result

#: Seconds until a thread notices a Ctrl-C that came just before it began to wait.
SIGNAL_S = 1.0

#: Accepts an answer up to this many bytes. None cancels the call.
Tell = Callable[[int | None], None]
#: The end of a call (`Result`, `Error`), or the answer of a router (`Reply`) or replica (`Pong`).
Outcome = Result | Error | Reply | Pong


class AnswerReader:
    """The bytes of a streamed answer. Iterate over the reader once, or `close` it.

    The transport makes the reader from the first part, and then passes each part to `end`,
    including the first. The iteration raises the call's `CallError` if the call fails.
    """

    #: Whether the caller is to end the call soon (`Call.visit`).
    is_asked_back = False

    def __init__(self, first: Part, tell: Tell) -> None:
        #: The fields about the whole answer: content_type, http, items, replica.
        self.head = first.replace(body=None)
        #: The RESULT, at the end of the answer.
        self.result: Result | None = None
        self._tell = tell
        self._read = 0
        self._room = WINDOW
        self._is_over = False
        self._queue: queue.SimpleQueue[Part | Outcome] = queue.SimpleQueue()

    def end(self, came: Part | Outcome) -> None:
        """Add the next part of the answer, or the outcome of the call."""
        self._queue.put(came)

    def close(self) -> None:
        """Cancel the call, unless the answer is complete."""
        if not self._is_over:
            self._is_over = True
            self._tell(None)

    def __iter__(self) -> Iterator[bytes]:
        try:
            while (data := self._taken(self._next())) is not None:
                yield data
        finally:
            self.close()

    def _next(self) -> Part | Outcome:
        while True:
            with contextlib.suppress(queue.Empty):
                return self._queue.get(timeout=SIGNAL_S)

    def _taken(self, item: Part | Outcome) -> bytes | None:
        """Return the bytes of a part, or None at the end of the answer. Raises a `CallError`."""
        if isinstance(item, Part):
            data = item.body or b""
            self._read += len(data)
            if self._read + WINDOW // 2 > self._room:
                self._room = self._read + WINDOW
                self._tell(self._room)
            return data
        self._is_over = True
        if isinstance(item, Error):
            raise item.exception()
        assert isinstance(item, Result)
        self.result = item
        return None
