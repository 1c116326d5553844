"""Streams answers: the caller gets each part as soon as the handler has made it.

Parts come from a generator, a file or a running program. They cross to the front over a separate
socket. The front reads only as far as the caller has room (`front_streams.AnswerStreams`), so a
slow caller slows down only one worker. If the caller wants the whole answer, this module joins text
and bytes, and makes other values the items of a JSON array.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any

from funker.protocol.framing import framed
from funker.protocol.messages import BYTES, JSON, TEXT, media_type
from funker.util import fast_json
from funker_runtime.codec.errors import TooLarge, permanent
from funker_runtime.codec.json_body import is_json
from funker_runtime.codec.results import BYTES_LIKE, Answer, check, text_type
from funker_runtime.codec.stream_cancel import await_stop

#: Content types with one JSON value in each line.
LINES = ("application/x-ndjson", "application/jsonl", "application/jsonlines")
_NO_LIMIT = float("inf")


class Delivery:
    """Sends one answer. `head` is for the whole answer: `content_type`, and `http` or `items`.

    If the caller didn't ask for a stream, `end` returns the joined parts.
    """

    def __init__(self, call: Mapping[str, Any], head: dict[str, Any]) -> None:
        self._link: Any
        self._slot: int | None
        self._max_body: float
        self._link, self._slot, self._max_body = call.get("outlet", (None, None, _NO_LIMIT))
        self._is_whole = not call.get("stream")
        self._head = head
        self._socket: socket.socket | None = None
        self._parts: list[bytes] = []
        self._size = 0

    def write(self, part: bytes) -> bool:
        """Send a part to the caller. Return False if a whole answer gets too large."""
        if not self._is_whole:
            for piece in self._pieces(part):
                self._out().sendall(framed(piece))
        return self._keeps(part)

    async def send(self, part: bytes) -> bool:
        """Like `write`, in an event loop."""
        if not self._is_whole:
            import asyncio  # takes 25 ms, too long for plain generators

            for piece in self._pieces(part):
                out = self._out()
                out.setblocking(False)
                await asyncio.get_running_loop().sock_sendall(out, framed(piece))
        return self._keeps(part)

    def end(self) -> Answer:
        """Return the rest of the answer, once the front has read the sent parts."""
        if self._socket is not None:
            self._socket.setblocking(True)
            with contextlib.suppress(OSError), self._socket:
                self._socket.shutdown(socket.SHUT_WR)
                self._socket.recv(1)
        return self._remaining_answer()

    async def ended(self) -> Answer:
        """Like `end`, in an event loop."""
        if self._socket is not None:
            import asyncio

            with contextlib.suppress(OSError), self._socket:
                self._socket.shutdown(socket.SHUT_WR)
                await asyncio.get_running_loop().sock_recv(self._socket, 1)
        return self._remaining_answer()

    def _pieces(self, part: bytes) -> list[bytes]:
        """Cut text and bytes to the size that a caller can keep."""
        if len(part) <= self._max_body:
            return [part]
        if self._head.get("items"):
            message = f"a part of the answer has {len(part)} bytes, the limit is {self._max_body}"
            raise TooLarge(message)
        limit = int(self._max_body)
        return [part[start : start + limit] for start in range(0, len(part), limit)]

    def _out(self) -> socket.socket:
        if self._socket is None:
            check(self._head)
            fronts, self._socket = socket.socketpair()
            with fronts:
                begun: dict[str, Any] = {"begun": self._head}
                if self._slot is not None:
                    begun["slot"] = self._slot
                socket.send_fds(self._link, [fast_json.dumps(begun)], [fronts.fileno()])
        return self._socket

    def _keeps(self, part: bytes) -> bool:
        if self._is_whole:
            if self._head.get(
                "items"
            ):  # a bracket or a comma before each item, and a bracket at the end
                self._size = (self._size or 1) + 1
            self._parts.append(part)
            self._size += len(part)
        # A streamed answer has no limit as a whole.
        return self._size <= self._max_body

    def _remaining_answer(self) -> Answer:
        if self._head.get("items") and self._socket is None:
            return self._head, b"[%s]" % b",".join(self._parts)
        return self._head, b"".join(self._parts)


class _PartEncoder:
    """Encodes the handler's values. The first value decides the type of the answer."""

    def __init__(self, call: Mapping[str, Any], head: dict[str, Any], values: Any) -> None:
        self._head = head
        if call.get("stream") and "http" in call and getattr(values, "length", None) is not None:
            http = head.get("http", {"status": 200, "headers": []})
            headers = [*http["headers"], ("content-length", str(values.length))]
            head["http"] = {**http, "headers": headers}
        self._kind = ""
        self._is_lined = False
        self.delivery = Delivery(call, head)

    def encoded(self, value: object) -> bytes:
        try:
            return self._encoded(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise permanent(error)  # noqa: B904 - the same error

    def _encoded(self, value: object) -> bytes:
        kind = TEXT if isinstance(value, str) else BYTES if isinstance(value, BYTES_LIKE) else JSON
        if not self._kind:
            self._kind = kind
            guessed = text_type(value) if isinstance(value, str) else kind
            given = media_type(self._head.setdefault("content_type", guessed))
            if kind == JSON:
                self._is_lined = given in LINES
                if not self._is_lined:
                    self._head["items"] = True
                    if not is_json(given):
                        raise TypeError(f"the parts of an answer of type {given} are str or bytes")
        if self._kind == JSON:
            return fast_json.dumps(value) + b"\n" * self._is_lined
        if kind != self._kind:
            raise TypeError(
                f"the answer began with {self._kind.partition(';')[0]}, and goes on with "
                f"{type(value).__name__}: make all its parts str, or all bytes, or all JSON values"
            )
        return value.encode() if isinstance(value, str) else bytes(value)  # type: ignore[call-overload]

    def end_empty(self) -> None:
        if not self._kind and is_json(media_type(self._head.setdefault("content_type", JSON))):
            self._head["items"] = True


def deliver(parts: Iterator[Any], head: dict[str, Any], call: Mapping[str, Any]) -> Answer:
    """Send an answer while the handler makes it. Raises the handler's exceptions."""
    values = _PartEncoder(call, head, parts)
    delivery = values.delivery
    try:
        for part in parts:
            try:
                if not delivery.write(values.encoded(part)):
                    break
            except ConnectionError:
                await_stop()
                raise
    except Exception:
        delivery.end()  # the caller gets the parts so far
        raise
    values.end_empty()
    return delivery.end()


async def deliver_async(
    parts: Iterator[Any] | AsyncIterator[Any], head: dict[str, Any], call: Mapping[str, Any]
) -> Answer:
    """Like `deliver`, in an event loop."""
    values = _PartEncoder(call, head, parts)
    delivery = values.delivery
    try:
        async for part in parts if isinstance(parts, AsyncIterator) else _each(parts):
            if not await delivery.send(values.encoded(part)):
                break
    except Exception:
        await delivery.ended()
        raise
    values.end_empty()
    return await delivery.ended()


async def _each(parts: Iterator[Any]) -> AsyncIterator[Any]:
    for part in parts:
        yield part
