"""The iterator that `funker.stream` returns."""

from __future__ import annotations

import codecs
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any

from funker.client import failed_responses
from funker.client.call_encoding import decode_result
from funker.client.transport.stream_reader import StreamReader
from funker.protocol import values
from funker.protocol.errors import CallError, ProtocolError
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import JSON, Error, Part, Result, media_type

if TYPE_CHECKING:
    from funker.client.transport.async_stream_reader import AsyncStreamReader


class ChunkDecoder:
    """Decodes a streamed result into the values that the handler yielded: JSON, str or bytes."""

    def __init__(self, head: Part) -> None:
        self._reader = ChunkReader()
        self._has_items = head.items
        mime_type = media_type(head.content_type)
        self._is_text = mime_type.startswith("text/") or mime_type == JSON
        self._text = codecs.getincrementaldecoder("utf-8")()  # a chunk may end mid-character

    def feed(self, data: bytes) -> list[Any]:
        """Consume bytes, and return the values that are now complete. Raises `ProtocolError`."""
        try:
            return [*self._decoded(self._reader.chunks(data))]
        except (ValueError, RecursionError) as error:
            raise _decode_error(error) from None

    def put(self) -> None:
        """Finish decoding. Raises `ProtocolError` if the stream ends mid-character."""
        try:
            self._text.decode(b"", final=True)
        except ValueError as error:
            raise _decode_error(error) from None

    def _decoded(self, chunks: list[bytes]) -> Iterator[Any]:
        for chunk in chunks:
            if self._has_items:
                item, _, types = chunk.partition(values.ITEM_TYPES_SEPARATOR)
                yield values.restored(json.loads(item), types.decode())
            elif not self._is_text:
                yield chunk
            elif (text := self._text.decode(chunk)) or not chunk:
                yield text


class Stream:
    """The chunks of a function's streamed result. Iterate with `for` or `async for`.

    Each iteration over the stream makes a new call. Exiting the loop early cancels the call. If the
    function doesn't stream, its result is a single chunk.
    """

    def __init__(
        self,
        function: str,
        begin: Callable[[], Result | Error | StreamReader],
        begin_in_loop: Callable[[], Awaitable[Result | Error | AsyncStreamReader]],
    ) -> None:
        """Both callables make the call, and return when the result starts to arrive."""
        self._function = function
        self._begin = begin
        self._begin_in_loop = begin_in_loop

    def __iter__(self) -> Iterator[Any]:
        outcome = self._begin()
        if not isinstance(outcome, StreamReader):
            yield from _unstreamed_chunks(outcome, self._function)
            return
        decoder = ChunkDecoder(outcome.head)
        try:
            if failure := _Failure.of(outcome.head):
                with contextlib.suppress(CallError):  # the status is the first failure
                    for data in outcome:
                        if failure.feed(data):
                            break
                raise failure.error(self._function)
            for data in outcome:
                yield from decoder.feed(data)
            decoder.put()
        finally:
            outcome.close()

    async def __aiter__(self) -> AsyncIterator[Any]:
        outcome = await self._begin_in_loop()
        if isinstance(outcome, Result | Error):
            for chunk in _unstreamed_chunks(outcome, self._function):
                yield chunk
            return
        decoder = ChunkDecoder(outcome.head)
        try:
            if failure := _Failure.of(outcome.head):
                with contextlib.suppress(CallError):
                    async for data in outcome:
                        if failure.feed(data):
                            break
                raise failure.error(self._function)
            async for data in outcome:
                for chunk in decoder.feed(data):
                    yield chunk
            decoder.put()
        finally:
            outcome.close()


class _Failure:
    """Collects the beginning of a streamed response with a status of 400 or more."""

    def __init__(self, head: Part) -> None:
        self._head = head
        self._reader = ChunkReader()
        self._chunks: list[bytes] = []
        self._size = 0

    @classmethod
    def of(cls, head: Part) -> _Failure | None:
        return cls(head) if head.http and head.http["status"] >= 400 else None

    def feed(self, data: bytes) -> bool:
        """Consume bytes, and return whether these are enough."""
        self._chunks += self._reader.chunks(data)
        self._size += len(data)
        return self._size >= failed_responses.MAX_BODY_BYTES and bool(self._chunks)

    def error(self, function: str) -> CallError:
        head = self._head
        body = b"".join(self._chunks)
        if head.items:
            items = (chunk.partition(values.ITEM_TYPES_SEPARATOR)[0] for chunk in self._chunks)
            body = b"[%b]" % b",".join(items)
        result = Result(id=head.id, content_type=head.content_type, http=head.http, body=body)
        return failed_responses.error_of(result, function)


def _unstreamed_chunks(outcome: Result | Error, function: str) -> list[Any]:
    value = decode_result(outcome, function)
    return value if isinstance(outcome, Result) and outcome.items else [value]


def _decode_error(error: Exception) -> ProtocolError:
    return ProtocolError(
        f"a chunk of the result can't be decoded: {error}",
        hint="a program that writes binary data needs"
        " `-e FUNKER_CONTENT_TYPE=application/octet-stream`",
    )
