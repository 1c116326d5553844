"""The iterator that `funker.stream` returns."""

from __future__ import annotations

import codecs
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any

from funker.client.call_encoding import decode_result
from funker.client.transport.stream_reader import StreamReader
from funker.protocol.errors import ProtocolError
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
                yield json.loads(chunk)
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
        begin: Callable[[], Result | Error | StreamReader],
        begin_in_loop: Callable[[], Awaitable[Result | Error | AsyncStreamReader]],
    ) -> None:
        """Both callables make the call, and return when the result starts to arrive."""
        self._begin = begin
        self._begin_in_loop = begin_in_loop

    def __iter__(self) -> Iterator[Any]:
        outcome = self._begin()
        if not isinstance(outcome, StreamReader):
            yield from _unstreamed_chunks(outcome)
            return
        decoder = ChunkDecoder(outcome.head)
        try:
            for data in outcome:
                yield from decoder.feed(data)
            decoder.put()
        finally:
            outcome.close()

    async def __aiter__(self) -> AsyncIterator[Any]:
        outcome = await self._begin_in_loop()
        if isinstance(outcome, Result | Error):
            for chunk in _unstreamed_chunks(outcome):
                yield chunk
            return
        decoder = ChunkDecoder(outcome.head)
        try:
            async for data in outcome:
                for chunk in decoder.feed(data):
                    yield chunk
            decoder.put()
        finally:
            outcome.close()


def _unstreamed_chunks(outcome: Result | Error) -> list[Any]:
    value = decode_result(outcome)
    return value if isinstance(outcome, Result) and outcome.items else [value]


def _decode_error(error: Exception) -> ProtocolError:
    return ProtocolError(
        f"a chunk of the result can't be decoded: {error}",
        hint="a program that writes binary data needs"
        " `-e FUNKER_CONTENT_TYPE=application/octet-stream`",
    )
