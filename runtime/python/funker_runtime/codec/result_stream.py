"""Streams results: the caller gets each chunk as soon as the handler produces it.

Chunks come from a generator, a file or a running program, and pass to the main process over a
dedicated socket. The main process reads only up to the caller's flow control window
(`streams.ResultStreams`), so a slow caller applies backpressure to just one worker. If the caller
didn't request a stream, text and bytes are concatenated, and other values form a JSON array.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any

from funker.protocol import values
from funker.protocol.framing import framed
from funker.protocol.messages import BYTES, JSON, TEXT, media_type
from funker.protocol.type_parameter import with_types
from funker.util import fast_json
from funker.util.json_values import CallSplitter
from funker_runtime.codec.errors import TooLarge, permanent
from funker_runtime.codec.json_body import is_json
from funker_runtime.codec.results import BYTES_LIKE, EncodedResult, check
from funker_runtime.codec.stream_cancel import await_stop

#: Content types with one JSON value per line.
JSON_LINES_TYPES = ("application/x-ndjson", "application/jsonl", "application/jsonlines")
_NO_LIMIT = float("inf")


class ResultWriter:
    """Sends one result in chunks. `head` has its `content_type`, and maybe `http` or `items`.

    If the caller didn't request a stream, the chunks are buffered and `end` returns them joined.
    """

    def __init__(self, call: Mapping[str, Any], head: dict[str, Any]) -> None:
        self._link: Any
        self._slot: int | None
        self._max_body: float
        self._link, self._slot, self._max_body = call.get("outlet", (None, None, _NO_LIMIT))
        self._is_buffered = not call.get("stream")
        self._head = head
        self._socket: socket.socket | None = None
        self._chunks: list[bytes] = []
        self._size = 0

    def write(self, chunk: bytes) -> bool:
        """Send a chunk to the caller. Return False once a buffered result is too large."""
        if not self._is_buffered:
            for piece in self._split(chunk):
                self._stream_socket().sendall(framed(piece))
        return self._buffer(chunk)

    async def write_async(self, chunk: bytes) -> bool:
        """Like `write`, but for an event loop."""
        if not self._is_buffered:
            import asyncio  # takes 25 ms, which synchronous generators shouldn't pay

            for piece in self._split(chunk):
                out = self._stream_socket()
                out.setblocking(False)
                await asyncio.get_running_loop().sock_sendall(out, framed(piece))
        return self._buffer(chunk)

    def end(self) -> EncodedResult:
        """Wait until the main process has read all chunks. Return the head and buffered body."""
        if self._socket is not None:
            self._socket.setblocking(True)
            with contextlib.suppress(OSError), self._socket:
                self._socket.shutdown(socket.SHUT_WR)
                self._socket.recv(1)
        return self._final_result()

    async def end_async(self) -> EncodedResult:
        """Like `end`, but for an event loop."""
        if self._socket is not None:
            import asyncio

            with contextlib.suppress(OSError), self._socket:
                self._socket.shutdown(socket.SHUT_WR)
                await asyncio.get_running_loop().sock_recv(self._socket, 1)
        return self._final_result()

    def _split(self, chunk: bytes) -> list[bytes]:
        """Split text or bytes to the maximum body size. Raises `TooLarge` for a large JSON item."""
        if len(chunk) <= self._max_body:
            return [chunk]
        if self._head.get("items"):
            message = f"a chunk of the result has {len(chunk)} bytes, the limit is {self._max_body}"
            raise TooLarge(message)
        limit = int(self._max_body)
        return [chunk[start : start + limit] for start in range(0, len(chunk), limit)]

    def _stream_socket(self) -> socket.socket:
        if self._socket is None:
            check(self._head)
            main_end, self._socket = socket.socketpair()
            with main_end:
                message: dict[str, Any] = {"begun": self._head}
                if self._slot is not None:
                    message["slot"] = self._slot
                socket.send_fds(self._link, [fast_json.dumps(message)], [main_end.fileno()])
        return self._socket

    def _buffer(self, chunk: bytes) -> bool:
        if self._is_buffered:
            # Count a bracket or comma before each item, and the closing bracket.
            if self._head.get("items"):
                self._size = (self._size or 1) + 1
            self._chunks.append(chunk)
            self._size += len(chunk)
        # A streamed result has no limit on its total size.
        return self._size <= self._max_body

    def _final_result(self) -> EncodedResult:
        if self._head.get("items") and self._socket is None:
            return self._head, b"[%s]" % b",".join(self._chunks)
        return self._head, b"".join(self._chunks)


class _ChunkEncoder:
    """Encodes the values that a handler yields. The first one determines the content type."""

    def __init__(self, call: Mapping[str, Any], head: dict[str, Any], chunks: Any) -> None:
        self._head = head
        if call.get("stream") and "http" in call and getattr(chunks, "length", None) is not None:
            http = head.get("http", {"status": 200, "headers": []})
            headers = [*http["headers"], ("content-length", str(chunks.length))]
            head["http"] = {**http, "headers": headers}
        self._kind = ""
        self._is_json_lines = False
        self._sends_item_types = bool(call.get("typed_items"))
        # Collects the types of a buffered array, whose items all count, also the plain ones.
        self._splitter = None if call.get("stream") else CallSplitter()
        self.writer = ResultWriter(call, head)

    def encode(self, value: object) -> bytes:
        try:
            return self._encode(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise permanent(error)  # noqa: B904 - the same error

    def _encode(self, value: object) -> bytes:
        if isinstance(value, str):
            kind = TEXT
        elif isinstance(value, BYTES_LIKE):
            kind = BYTES
        else:
            kind = JSON
        if not self._kind:
            self._kind = kind
            declared_type = media_type(self._head.setdefault("content_type", kind))
            if kind == JSON:
                self._is_json_lines = declared_type in JSON_LINES_TYPES
                if not self._is_json_lines:
                    self._head["items"] = True
                    if not is_json(declared_type):
                        raise TypeError(f"chunks of type {declared_type} must be str or bytes")
        if self._kind == JSON:
            return self._encode_item(value)
        if kind != self._kind:
            raise TypeError(
                f"the result began with {self._kind.partition(';')[0]}, but continues with "
                f"{type(value).__name__}: make all chunks str, or all bytes, or all JSON values"
            )
        return value.encode() if isinstance(value, str) else bytes(value)  # type: ignore[call-overload]

    def _encode_item(self, value: object) -> bytes:
        if self._splitter is not None and not self._is_json_lines:
            return fast_json.dumps(self._splitter.split(value, depth=1))
        plain = values.plain_json(value)
        item, types = values.split(value) if plain is None else (plain, "")
        if self._is_json_lines:
            return item + b"\n"
        has_types = types and self._sends_item_types
        return item + values.ITEM_TYPES_SEPARATOR + types.encode() if has_types else item

    def complete_head(self) -> None:
        if not self._kind and is_json(media_type(self._head.setdefault("content_type", JSON))):
            self._head["items"] = True
        if self._splitter is not None:
            types = values.packed(self._splitter.types)
            self._head["content_type"] = with_types(self._head["content_type"], types)


def stream(chunks: Iterator[Any], head: dict[str, Any], call: Mapping[str, Any]) -> EncodedResult:
    """Send a result's chunks as the handler produces them. Raises the handler's exceptions."""
    encoder = _ChunkEncoder(call, head, chunks)
    writer = encoder.writer
    try:
        for chunk in chunks:
            try:
                if not writer.write(encoder.encode(chunk)):
                    break
            except ConnectionError:
                await_stop()
                raise
    except Exception:
        writer.end()  # the caller still gets the chunks sent so far
        raise
    encoder.complete_head()
    return writer.end()


async def stream_async(
    chunks: Iterator[Any] | AsyncIterator[Any], head: dict[str, Any], call: Mapping[str, Any]
) -> EncodedResult:
    """Like `stream`, but for an event loop."""
    encoder = _ChunkEncoder(call, head, chunks)
    writer = encoder.writer
    try:
        async for chunk in chunks if isinstance(chunks, AsyncIterator) else _as_async(chunks):
            if not await writer.write_async(encoder.encode(chunk)):
                break
    except Exception:
        await writer.end_async()
        raise
    encoder.complete_head()
    return await writer.end_async()


async def _as_async(chunks: Iterator[Any]) -> AsyncIterator[Any]:
    for chunk in chunks:
        yield chunk
