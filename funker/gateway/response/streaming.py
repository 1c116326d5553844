"""Sends a streamed result over HTTP, forwarding each chunk as soon as it arrives.

Text and bytes become the response body. Other values become the items of a JSON array. A client
that accepts `text/event-stream` gets each chunk as a server-sent event (SSE), unless the function
already produces events.
"""

from __future__ import annotations

import asyncio
import json
import time

from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.request.function_request import EVENT_ID_PREFIX, Request
from funker.gateway.response.error_filter import ErrorFilter
from funker.gateway.response.from_outcome import respond
from funker.protocol.errors import CallError, ProtocolError, RouterUnavailable
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import Error, Result, media_type

EVENT_STREAM = "text/event-stream"
#: An idle event stream gets a comment at this interval, because proxies such as nginx and AWS load
#: balancers close connections that are idle for 60 s.
HEARTBEAT_INTERVAL_S = 15.0
#: Keeps proxies from buffering events.
_NO_BUFFERING = [(b"cache-control", b"no-cache"), (b"x-accel-buffering", b"no")]


async def send_stream(
    reader: AsyncStreamReader, request: Request, cycle: RequestCycle, errors: ErrorFilter
) -> Result | Error:
    """Stream a result as the response to a request, and return the call's outcome.

    Once the headers are sent, an error can't change the status. The connection is then closed
    early, or the error is sent as the last event.
    """
    head = reader.head
    encoder = _ArrayEncoder() if head.items else _RawEncoder()
    if request.accepts_events and media_type(head.content_type) != EVENT_STREAM:
        encoder = _EventEncoder(head.id)
        head = head.replace(content_type=EVENT_STREAM)
    status, headers, _ = respond(request, head, time.time_ns())
    if type(encoder) is not _RawEncoder:  # the encoding changes the length
        headers = [header for header in headers if header[0] != b"content-length"]
    header_map = dict(headers)
    if isinstance(encoder, _EventEncoder):
        headers += [(name, value) for name, value in _NO_BUFFERING if name not in header_map]
    await cycle.begin(status, headers)
    if request.is_head:
        reader.close()
        await cycle.end()
        return Result(id=head.id, content_type=head.content_type, http=head.http)
    if b"content-length" in header_map:
        encoder.remaining = int(header_map[b"content-length"])
    elif media_type(head.content_type) == EVENT_STREAM and b"content-encoding" not in header_map:
        reader.heartbeat_interval_s = HEARTBEAT_INTERVAL_S
    has_body = status not in (204, 304)
    try:
        try:
            async for data in reader:
                encoded = encoder.encode(data) if data else encoder.comment()
                if has_body and encoded:
                    await cycle.write(encoded)
        except asyncio.CancelledError:
            if cycle.is_finished:
                raise
            raise RouterUnavailable("the gateway is shutting down") from None
        if encoder.remaining:
            raise ProtocolError(
                f"the response is {encoder.remaining} bytes short of its content-length"
            )
    except CallError as error:
        if not isinstance(encoder, _EventEncoder):  # the other formats can't express an error
            cycle.abort()
            raise asyncio.CancelledError from error
        outcome = Error(**error.fields())
        await cycle.end(encoder.encode_error(await errors.for_request(outcome, request)))
        return outcome
    await cycle.end(encoder.end() if has_body else b"")
    assert reader.result is not None
    return reader.result


class _RawEncoder:
    """Passes text or bytes through unchanged."""

    #: Bytes remaining of the function's `Content-Length`, or None if it set none.
    remaining: int | None = None
    _ends_line = True

    def __init__(self) -> None:
        self._reader = ChunkReader()

    def encode(self, data: bytes) -> bytes:
        encoded = b"".join([piece for piece, _ in self._reader.fragments(data)])
        if self.remaining is not None:
            encoded = encoded[: self.remaining]
            self.remaining -= len(encoded)
        self._ends_line = encoded.endswith(b"\n") if encoded else self._ends_line
        return encoded

    def comment(self) -> bytes:
        """Return an SSE comment for use as a heartbeat, or b"" in the middle of a line."""
        return b":\n" if self._ends_line else b""

    def end(self) -> bytes:
        return b""


class _ArrayEncoder(_RawEncoder):
    """Encodes the chunks as the items of a JSON array."""

    _separator = b"["

    def encode(self, data: bytes) -> bytes:
        fragments = []
        for chunk in self._reader.chunks(data):
            fragments += [self._separator, chunk]
            self._separator = b","
        return b"".join(fragments)

    def end(self) -> bytes:
        return b"]"


class _EventEncoder(_RawEncoder):
    """Encodes each chunk as a server-sent event.

    The first event has an id, which lets the gateway recognize a browser's automatic reconnect.
    """

    def __init__(self, call_id: str) -> None:
        super().__init__()
        self._id_line = f"id: {EVENT_ID_PREFIX}{call_id}\n".encode()

    def encode(self, data: bytes) -> bytes:
        events = b"".join(map(_event, self._reader.chunks(data)))
        if events:
            events = self._id_line + events
            self._id_line = b""
        return events

    def encode_error(self, error: Error) -> bytes:
        fields: dict[str, object] = {"error": error.code, "message": error.message}
        if error.status:
            fields["status"] = error.status
        return b"event: error\n" + _event(json.dumps(fields).encode())


def _event(data: bytes) -> bytes:
    lines = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n").split(b"\n")
    return b"".join([b"data: %s\n" % line for line in lines]) + b"\n"
