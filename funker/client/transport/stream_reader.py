"""Reads streamed answers, for threads.

The reader accepts `WINDOW` bytes beyond what the caller has read. A slow caller therefore slows the
function down, and needs no more memory.
"""

from __future__ import annotations

import codecs
import contextlib
import json
import queue
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any

from funker.client.call_encoding import answer
from funker.protocol.errors import ProtocolError
from funker.protocol.flow_control import WINDOW
from funker.protocol.framing import PartReader
from funker.protocol.messages import JSON, Error, Part, Pong, Reply, Result, media_type

if TYPE_CHECKING:
    from funker.client.transport.async_stream_reader import LoopAnswerReader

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
        self._read, self._room = 0, WINDOW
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


class PartDecoder:
    """Decodes an answer into the values that the function yielded: JSON values, str or bytes."""

    def __init__(self, head: Part) -> None:
        self._reader = PartReader()
        self._has_items = head.items
        kind = media_type(head.content_type)
        self._is_text = kind.startswith("text/") or kind == JSON
        self._text = codecs.getincrementaldecoder("utf-8")()  # a part may end within a character

    def feed(self, data: bytes) -> list[Any]:
        """Return the values that are complete. Raises `ProtocolError`."""
        try:
            return [*self._decoded(self._reader.parts(data))]
        except (ValueError, RecursionError) as error:
            raise _unreadable(error) from None

    def end(self) -> None:
        """Check the end of the answer. Raises `ProtocolError` if it ends within a character."""
        try:
            self._text.decode(b"", final=True)
        except ValueError as error:
            raise _unreadable(error) from None

    def _decoded(self, parts: list[bytes]) -> Iterator[Any]:
        for part in parts:
            if self._has_items:
                yield json.loads(part)
            elif not self._is_text:
                yield part
            elif (text := self._text.decode(part)) or not part:
                yield text


class Stream:
    """The parts of a function's answer. Use `for part in stream` or `async for`.

    Each iteration makes a call. Leaving the loop cancels the call. An answer that the function
    doesn't stream is one part.
    """

    def __init__(
        self,
        begin: Callable[[], Result | Error | AnswerReader],
        begin_in_loop: Callable[[], Awaitable[Result | Error | LoopAnswerReader]],
    ) -> None:
        """Both functions make the call, and return when the answer begins."""
        self._begin, self._begin_in_loop = begin, begin_in_loop

    def __iter__(self) -> Iterator[Any]:
        outcome = self._begin()
        if not isinstance(outcome, AnswerReader):
            yield from _at_once(outcome)
            return
        decoder = PartDecoder(outcome.head)
        try:
            for data in outcome:
                yield from decoder.feed(data)
            decoder.end()
        finally:
            outcome.close()

    async def __aiter__(self) -> AsyncIterator[Any]:
        outcome = await self._begin_in_loop()
        if isinstance(outcome, Result | Error):
            for part in _at_once(outcome):
                yield part
            return
        decoder = PartDecoder(outcome.head)
        try:
            async for data in outcome:
                for part in decoder.feed(data):
                    yield part
            decoder.end()
        finally:
            outcome.close()


def _at_once(outcome: Result | Error) -> list[Any]:
    value = answer(outcome)
    return value if isinstance(outcome, Result) and outcome.items else [value]


def _unreadable(error: Exception) -> ProtocolError:
    return ProtocolError(
        f"a part of the answer can't be read: {error}",
        hint="a program that writes other data than text needs"
        " `-e FUNKER_CONTENT_TYPE=application/octet-stream`",
    )
