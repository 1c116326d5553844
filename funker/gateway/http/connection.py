"""A client's connection: gets the requests answered, one after the other.

    RequestReader ── ClientConnection ── Answerer

This module has what every request handler needs: ordering, limits, and closing the connection.
"""

from __future__ import annotations

import asyncio
import math
import select
import socket
import struct
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from funker.gateway.http.parser import Head, Refusal, RequestReader
from funker.gateway.http.response import text
from funker.gateway.http.serializer import AnswerFraming
from funker.gateway.http.types import Header

#: Seconds to keep an idle connection open. Proxies in front close idle connections after up to 120
#: s (Caddy). If the gateway did so first, requests could get lost.
KEEP_ALIVE_S = 130
#: Seconds for which a client may read nothing of its answer.
STALLED_S = 30.0
#: Seconds for a client to read the last answer while the gateway drops what still comes. Unread
#: bytes would cause a reset, which can erase the answer (RFC 9112, 9.6).
LINGER_S = 2.0
#: Seconds for a client that is gone to answer a probe.
PROBE_S = 0.05
#: Bytes of a request's body to hold until somebody takes them.
AHEAD = 64 * 1024
#: Requests that a client may send before the first answer.
MAX_AHEAD = 16
#: Makes `close` reset a connection.
_RESET = struct.pack("ii", 1, 0)


class Answerer:
    """Answers one request. By default, it ignores what happens on the connection."""

    #: Whether client and server have left HTTP.
    is_tunnel = False

    def start(self) -> None:
        raise NotImplementedError

    def on_body(self) -> None:
        """More of the body has come, or all."""

    def on_disconnect(self) -> None:
        """The client is gone."""

    def pause_answer(self) -> None:
        """The client reads more slowly than the answer comes."""

    def resume_answer(self) -> None:
        """The client has caught up."""

    def look(self, now: float) -> None:
        """Check the time. Called each second."""

    def stop(self) -> None:
        """Answer with an error, because the gateway ends."""


class ServerState:
    """What all connections of a process share.

    `handler_for` returns the handler of a request. Connections beyond `max_connections` are closed
    at once.
    """

    def __init__(self, handler_for: Callable[[Received], Answerer], max_connections: int) -> None:
        self.handler_for = handler_for
        self.max_connections = max_connections
        self.connections: set[ClientConnection] = set()
        #: Whether responses carry `Connection: close`, so that clients move to another server.
        self.is_draining = False
        #: Whether each connection closes after its current response.
        self.is_closing = False
        #: The value of the `Date` header.
        self.date = b""


class Received:
    """A request as far as it has come, and the way back to its client."""

    __slots__ = (
        "_parts",
        "connection",
        "framing",
        "head",
        "held",
        "is_answered",
        "is_whole",
        "size",
    )

    def __init__(self, head: Head, connection: ClientConnection) -> None:
        self.head = head
        self.connection = connection
        self.framing = AnswerFraming(head)
        self.is_whole = self.is_answered = False
        #: The bytes of the body that have come, and those that nobody has taken.
        self.size = self.held = 0
        self._parts: list[bytes] = []

    def add(self, data: bytes) -> None:
        self._parts.append(data)
        self.size += len(data)
        self.held += len(data)

    def take(self) -> bytes:
        """Return what has come of the body since the last call."""
        if not self.held:
            return b""
        data = b"".join(self._parts)
        self._parts.clear()
        self.held = 0
        self.connection.update_reading()
        return data

    def begin(self, status: int, headers: list[Header], reason: bytes = b"") -> bytes:
        """Return the beginning of the answer, which the caller has to write."""
        server = self.connection.server
        # A client that waits for `100 Continue` may send its body after the answer, or not.
        is_unclear = not self.is_whole and not self.size and self.awaits_continue
        if server.is_draining or is_unclear:
            self.framing.keeps_alive = False
        return self.framing.begin(status, headers, date=server.date, reason=reason)

    def write(self, data: bytes) -> None:
        transport = self.connection.transport
        if data and not transport.is_closing():
            transport.write(data)

    def end(self, last: bytes) -> None:
        """Write the last bytes of the answer, and go on to the next request."""
        self.write(last + self.framing.end())
        self.connection.on_answered(self)

    @property
    def awaits_continue(self) -> bool:
        """Whether the client sends the body only after `100 Continue`."""
        return self.head.version != "1.0" and any(
            name == b"expect" and value.lower() == b"100-continue"
            for name, value in self.head.headers
        )


class ClientConnection(asyncio.Protocol):
    """Call `look` each second."""

    transport: Any
    _reader: RequestReader

    def __init__(self, server: ServerState) -> None:
        self.server = server
        #: Whether the client reads more slowly than its answers come.
        self.is_slow = False
        # The requests without a complete answer, oldest first, and what answers the oldest.
        self._requests: deque[Received] = deque()
        self._answerer: Answerer | None = None
        # The latest request. Its client may still be sending the body.
        self._latest: Received | None = None
        self._refusal: Refusal | None = None
        self._is_reading = True
        self._is_half_closed = False
        self._lingers_until = math.inf
        # Whether a request has come since the last look, and when an unused connection ends.
        self._is_used, self._unused_by = False, math.inf
        # When the client must have read more, and the bytes that it had not read at the last look.
        self._send_by, self._unread = math.inf, 0

    # From the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        peer = transport.get_extra_info("peername")
        self._reader = RequestReader(self, peer[0] if peer else "", time.monotonic())
        self.server.connections.add(self)
        if len(self.server.connections) > self.server.max_connections:
            self.transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._lingers_until != math.inf or self._refusal is not None:
            return
        try:
            self._reader.feed(data, time.monotonic())
        except Refusal as refusal:
            self._refuse(refusal)

    def eof_received(self) -> bool:
        """Keep the connection if the client has sent whole requests, and waits for answers."""
        is_waiting = self._latest is not None and self._latest.is_whole and self._requests
        if not is_waiting or self._lingers_until != math.inf or self._requests[0].head.upgrade:
            return False
        self._is_half_closed = True
        # A client that is gone says the same. Only its answer to further bytes tells.
        self.transport.write(self._requests[0].framing.probe())
        asyncio.get_running_loop().call_later(PROBE_S, self._look_for_client)
        return True

    def connection_lost(self, _: Exception | None) -> None:
        self.server.connections.discard(self)
        self._requests.clear()
        self._stop_answerer()

    def pause_writing(self) -> None:
        self.is_slow = True
        if self._answerer is not None:
            self._answerer.pause_answer()

    def resume_writing(self) -> None:
        self.is_slow = False
        self._send_by = math.inf
        if self._answerer is not None:
            self._answerer.resume_answer()

    # From the reader

    def on_head(self, head: Head) -> None:
        self._latest = received = Received(head, self)
        self._is_used = True
        self._requests.append(received)
        if len(self._requests) == 1:
            self.answer_with(self.server.handler_for(received))
        elif len(self._requests) > MAX_AHEAD:
            self.transport.abort()
        else:
            self.update_reading()  # the request's timeout doesn't run while it is queued

    def on_body(self, data: bytes) -> None:
        received = self._latest
        assert received is not None
        if not received.is_answered:
            received.add(data)
            self._on_more(received)

    def on_whole(self) -> None:
        received = self._latest
        assert received is not None
        received.is_whole = True
        if not received.is_answered:
            self._on_more(received)

    def _on_more(self, received: Received) -> None:
        if self._answerer is not None and received is self._requests[0]:
            self._answerer.on_body()
        self.update_reading()

    def update_reading(self) -> None:
        """Read only if nothing is left to do with what has come."""
        requests = self._requests
        is_free = not requests or (len(requests) == 1 and requests[0].held <= AHEAD)
        if is_free != self._is_reading and not self._is_half_closed:
            self._is_reading = is_free
            self.transport.resume_reading() if is_free else self.transport.pause_reading()

    # The answers

    def answer_with(self, answerer: Answerer) -> None:
        """Let the oldest request be answered by `answerer`, instead of the present one."""
        self._answerer = answerer
        answerer.start()

    def on_answered(self, received: Received) -> None:
        """The answer to the oldest request is complete."""
        self._requests.popleft()
        received.is_answered = True
        self._answerer = None
        received.take()
        if self.transport.is_closing():
            return
        if not received.framing.keeps_alive or self.server.is_closing:
            self._end()
        elif self._requests:
            self.answer_with(self.server.handler_for(self._requests[0]))
        elif self._refusal is not None:
            self._send_refusal(self._refusal)
        elif self._is_half_closed:
            self.transport.close()
        self.update_reading()

    def break_off(self, received: Received) -> None:
        """End the connection, so that its client can't take the answer for complete."""
        self._requests.clear()
        self._answerer = None
        if received.framing.ends_with_connection:
            self.transport.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, _RESET
            )
        self.transport.close()

    def _refuse(self, refusal: Refusal) -> None:
        """Answer a request that can't be read, after all requests before it."""
        self._refusal, latest = refusal, self._latest
        if latest is not None and not latest.is_whole:  # its body can't be read
            if latest.is_answered:
                self.transport.close()
                return
            if self._requests.pop() is latest and not self._requests:
                self._stop_answerer()
                if latest.framing.is_begun:
                    self.break_off(latest)
                    return
        if not self._requests:
            self._send_refusal(refusal)

    def _send_refusal(self, refusal: Refusal) -> None:
        status, headers, body = text(refusal.status, str(refusal))
        framing = AnswerFraming(Head("GET", keeps_alive=False))
        self.transport.write(framing.begin(status, headers, date=self.server.date) + body)
        self._end()

    def _stop_answerer(self) -> None:
        answerer = self._answerer
        self._answerer = None
        if answerer is not None:
            answerer.on_disconnect()

    # The end

    def _end(self) -> None:
        """Close the connection after its client has read the answer."""
        if self._reader.is_over or self._is_half_closed:
            self.transport.close()
        else:
            self._requests.clear()
            self._lingers_until = time.monotonic() + LINGER_S
            self.transport.write_eof()

    def leave(self) -> None:
        """End with the gateway, after the current answer.

        A WebSocket ends at once: its client can already connect to another gateway.
        """
        if self._answerer is None or self._answerer.is_tunnel:
            self.transport.close()

    def stop(self) -> None:
        """End soon: the gateway can't wait for the current answer."""
        if self._answerer is not None:
            self._answerer.stop()

    def look(self, now: float) -> None:
        """Close the connection if its client is gone or too slow."""
        if now > self._lingers_until:
            self.transport.abort()
            return
        if self._answerer is not None:
            self._answerer.look(now)
        if self._answerer is not None and self._answerer.is_tunnel:
            return  # a WebSocket may pause for any time
        if self._is_half_closed:
            self._look_for_client()
        elif self._lingers_until == math.inf and self._refusal is None:
            try:
                self._reader.look(now, is_reading=self._is_reading)
            except Refusal as refusal:
                self._refuse(refusal)
        self._look_at_use(now)
        self._look_at_unread(now)

    def _look_for_client(self) -> None:
        """Notice the reset with which a client that is gone answers."""
        if not self.transport.is_closing():
            poll = select.poll()
            poll.register(self.transport.get_extra_info("socket").fileno(), 0)
            if poll.poll(0):
                self.transport.abort()

    def _look_at_use(self, now: float) -> None:
        if self._requests or self._is_used or not self._reader.is_idle:
            self._is_used = False
            self._unused_by = now + KEEP_ALIVE_S
        elif now > self._unused_by:
            self.transport.close()

    def _look_at_unread(self, now: float) -> None:
        unread = self.transport.get_write_buffer_size()
        if not unread or unread < self._unread:
            self._send_by = math.inf
        elif self._send_by == math.inf:
            self._send_by = now + STALLED_S
        elif now > self._send_by:
            self.transport.abort()
        self._unread = unread
