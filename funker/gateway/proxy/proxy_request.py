"""Forwards one request to a web app, and its response back to the client.

    client ── ClientConnection ── ProxyRequest ── UpstreamConnection ── web server in a replica

A `ProxyRequest` waits for a lease (see `leases`), and then streams both bodies with backpressure.

- A request is sent at most once. It moves to another replica only if connecting fails.
- Body lengths come from the parsers and messages are re-framed, which prevents request smuggling
  and response splitting through the headers of a client or an upstream.
- After a 101 response, a WebSocket is tunnelled as raw bytes, without a timeout.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from funker.gateway.http.connection import BODY_HIGH_WATER_MARK, IncomingRequest, RequestHandler
from funker.gateway.http.types import SWITCHING_PROTOCOLS, Header
from funker.gateway.proxy.cold_start_page import COLD_START_PAGE_DELAY_S, ColdStartPage
from funker.gateway.proxy.upstream import ServerConnection, connect
from funker.gateway.request.headers import hop_by_hop
from funker.gateway.response.from_outcome import for_client, respond
from funker.gateway.response.prefix_rewrite import kept_below_prefix
from funker.protocol.errors import DeadlineExceeded, FunctionTimeout, ReplicaLost, RouterUnavailable
from funker.protocol.messages import Error
from funker.telemetry.proxy_stats import NO_LEASES, RequestRecord

if TYPE_CHECKING:
    from funker.gateway.proxy.leases import Lease, Leases
    from funker.gateway.request.function_cache import FunctionCache
    from funker.gateway.request.function_request import Request
    from funker.gateway.request.tracing import RequestTrace

#: The error code in the record of a request whose client has disconnected.
CANCELLED = "cancelled"
_COLD_START_HINT = (
    "Try again in a moment. With `--min 1` the app never sleeps, and FUNKER_HTTP_TIMEOUT of "
    "`funker up` lets requests wait longer."
)
#: Pregenerated random request ids. A system call for each id would cost 2 µs.
_labels: list[str] = []


def _new_label() -> str:
    if not _labels:
        _labels.extend(os.urandom(16 * 128).hex(" ", 16).split())
    return _labels.pop()


class ProxyRequest(RequestHandler):
    """Proxies one request. Implements `LeaseWaiter` and `UpstreamCallbacks`."""

    def __init__(
        self,
        incoming: IncomingRequest,
        request: Request,
        leases: Leases,
        cache: FunctionCache,
        trace: RequestTrace | None,
        as_call: Callable[[IncomingRequest], RequestHandler],
    ) -> None:
        """`as_call` returns the fallback handler for replicas that accept calls but no leases."""
        self._as_call = as_call
        self.is_waiting = True
        self._incoming = incoming
        self._framing = incoming.framing
        self._request = request
        self._connection = incoming.connection
        self._cache = cache
        self._trace = trace
        self._began = self._admitted = time.monotonic()
        timeout = request.client_timeout()
        # When the wait for a lease, or for the next bytes of the response, times out.
        self._due = self._began + (leases.timeout_s if timeout is None else timeout)
        # The overall deadline from the client's `X-Timeout` header.
        self._latest = self._due if timeout is not None else math.inf
        self._is_chunked = b"transfer-encoding" in request.sent
        self._response_size = 0
        self._status = 0
        # Whether the complete request has been sent upstream.
        self._is_sent = False
        # Whether the response has ended or the client has disconnected.
        self._is_over = False
        # Response bytes that the next `flush` writes to the client.
        self._out: list[bytes] = []
        self._server: ServerConnection | None = None
        self._lease: Lease | None = None
        self._connecting: asyncio.Task[None] | None = None
        request.label = request.label or _new_label()
        self._function = leases.of(request.target.function, request.credential)

    def start(self) -> None:
        if (lease := self._function.take(self)) is not None:
            self.admit(lease)

    # Acquiring a lease

    def admit(self, lease: Lease) -> None:
        """Send the request with this lease, reusing its connection if possible."""
        self.is_waiting = False
        self._admitted = time.monotonic()
        self._lease = lease
        connection = lease.connection
        if connection is not None and connection.is_reusable and not connection.has_news():
            self._send(connection)
            return
        lease.drop_connection()
        self._connecting = asyncio.create_task(self._connect(lease))

    def refuse(self, error: Error) -> None:
        """Handle the failure to get a lease."""
        self.is_waiting = False
        if error.code == NO_LEASES:
            self._connection.start_handler(self._as_call(self._incoming))
            return
        self._request.label = error.id or self._request.label
        if error.code == DeadlineExceeded.code and self._is_starting():
            error = error.replace(
                message=f"the app is starting: {error.message}", hint=_COLD_START_HINT
            )
        self._send_error(error)

    def _is_starting(self) -> bool:
        """Whether the app is in a cold start: it has no replicas, as opposed to only busy ones."""
        function = self._cache.function_for(self._request.target)
        return function.is_app and not function.status.replicas

    def _show_cold_start_page(self) -> bool:
        """Switch to the cold start page if this is a page view during a cold start."""
        request = self._request
        if not (request.is_page_view and self._is_starting()):
            return False
        start_s = self._cache.function_for(request.target).status.start_s
        self.is_waiting = False
        self._connection.start_handler(
            ColdStartPage(self._incoming, request, self._function, start_s)
        )
        # Only after the page has queued, or the pending lease request would be cancelled.
        self._function.prune_waiters()
        if self._trace is not None:
            self._trace.end(503, 0, "", "")
        return True

    async def _connect(self, lease: Lease) -> None:
        try:
            lease.connection = await connect(lease.address)
        except (OSError, TimeoutError):
            lease.cancel()
        self._connecting = None
        if self._is_over:
            self._release_lease()
        elif lease.connection is not None:
            self._send(lease.connection)
        else:
            # Nothing has been sent, so the request can safely be retried on another replica.
            self._lease = None
            self.is_waiting = True
            if (next_lease := self._function.take(self)) is not None:
                self.admit(next_lease)

    # Forwarding the request

    def _send(self, upstream: ServerConnection) -> None:
        assert self._lease is not None
        self._server = upstream
        self._extend()
        self._lease.server.unanswered[self._lease] = time.monotonic()
        upstream.begin(
            self, self._head() + self._more(), may_switch=bool(self._incoming.head.upgrade)
        )
        if self._connection.is_slow:  # the previous response still fills the write buffer
            self.pause_response()

    def _head(self) -> bytes:
        request = self._request
        upgrade = self._incoming.head.upgrade
        path = request.target.path.encode("latin-1") or b"/"
        if request.query:
            path += b"?" + request.query
        lines = [b"%b %b HTTP/1.1" % (request.method.encode(), path)]
        lines += [name + b": " + value for name, value in request.function_headers()]
        if self._lease is not None and self._lease.caller:
            lines.append(b"x-forwarded-user: " + self._lease.caller)
        if b"host" not in request.sent:  # optional in HTTP/1.0
            lines.append(b"host: localhost")
        if self._is_chunked:
            lines.append(b"transfer-encoding: chunked")
        if upgrade:
            lines += [b"connection: upgrade", b"upgrade: " + upgrade]
        return b"\r\n".join([*lines, b"\r\n"])

    def _more(self) -> bytes:
        """Return the body bytes not yet sent upstream, with chunked framing if needed."""
        incoming = self._incoming
        if incoming.head.upgrade and not self.is_tunnel:
            # Bytes after an upgrade request aren't HTTP. Withhold them until the upstream accepts
            # it.
            self._is_sent = True
            return b""
        data = incoming.take()
        if self._is_chunked and data:
            data = b"%x\r\n%b\r\n" % (len(data), data)
        if incoming.is_body_complete and not self._is_sent:
            self._is_sent = True
            if self._is_chunked:
                data += b"0\r\n\r\n"
        return data

    def on_body(self) -> None:
        upstream = self._server
        incoming = self._incoming
        if upstream is None or upstream.is_slow or not (incoming.held or not self._is_sent):
            return
        # An upstream may reject a large body and close the connection. A write would then fail and
        # discard the response, so read the response first.
        if (
            incoming.size > BODY_HIGH_WATER_MARK
            and not self._framing.is_begun
            and upstream.is_readable()
        ):
            return
        if data := self._more():
            upstream.transport.write(data)
            self._extend()

    # Forwarding the response

    def on_head(self, status: int, reason: bytes, headers: list[Header]) -> None:
        dropped = hop_by_hop(dict(headers).get(b"connection", b""))
        forwarded = [header for header in headers if header[0] not in dropped]
        if (
            status < 200 and status != SWITCHING_PROTOCOLS
        ):  # informational: the final response follows
            forwarded = kept_below_prefix(forwarded, self._request)
            self._out.append(self._framing.interim(status, reason, forwarded))
            return
        assert self._lease is not None
        assert self._server is not None
        self._status = status
        self._lease.server.unanswered.pop(self._lease, None)
        forwarded = for_client(forwarded, self._request, time.time_ns())
        self._out.append(self._incoming.begin(status, forwarded, reason))
        self._extend()
        if status == SWITCHING_PROTOCOLS:
            self.is_tunnel = True
            self._server.transport.write(self._incoming.take())
        elif self._request.is_head:
            self.on_end()

    def on_chunk(self, data: bytes) -> None:
        self._response_size += len(data)
        self._extend()
        self._out.append(self._framing.chunk(data))

    def on_end(self) -> None:
        if self._framing.is_begun and not self.is_tunnel and not self._is_over:
            self._out.append(self._framing.end())
            self._finish()

    def flush(self) -> None:
        """Write the buffered response bytes to the client."""
        if self._out:
            data = b"".join(self._out) if len(self._out) > 1 else self._out[0]
            self._out.clear()
            self._incoming.write(data)
        if not self._is_over:
            self.on_body()

    def on_lost(self, *, is_complete: bool, parse_error: str) -> None:
        """Handle a closed upstream connection. `parse_error` is set for a malformed response."""
        if self.is_tunnel:
            self._finish()
        elif not self._framing.is_begun:
            reason = "the server closed the connection without a response"
            if parse_error:
                reason = f"the server's response is not valid HTTP: {parse_error}"
            self._fail(ReplicaLost.code, f"{reason}; the request may have run")
        elif is_complete:
            self.on_end()
        else:
            self._break_off(ReplicaLost.code, parse_error or "the server's response is incomplete")

    # Backpressure

    def pause_response(self) -> None:
        if self._server is not None:
            self._server.transport.pause_reading()

    def resume_response(self) -> None:
        if self._server is not None:
            self._server.transport.resume_reading()

    # Timeouts and completion

    def on_tick(self, now: float) -> None:
        """Check timeouts, and show the cold start page when it is due."""
        if self._connection.is_slow:
            self._extend()  # a slow client doesn't count against the upstream's timeout
        if (
            self.is_waiting
            and now > self._began + COLD_START_PAGE_DELAY_S
            and self._show_cold_start_page()
        ):
            return
        if now < self._due or self.is_tunnel or self._connecting is not None:
            return
        if self._lease is None:
            message = f"waited {now - self._began:.3g} s for a replica"
            self._stop_waiting()
            self.refuse(Error(code=DeadlineExceeded.code, message=message))
            return
        lease = self._lease
        is_deadline = self._due == self._latest
        code = DeadlineExceeded.code if is_deadline else FunctionTimeout.code
        lease.cancel()
        if self._framing.is_begun:
            self._break_off(code, f"the server's response stalled for {lease.pause_s:g} s")
        else:
            self._fail(code, f"the server didn't respond within {lease.begin_s:g} s")

    def on_disconnect(self) -> None:
        self._is_over = True
        if self.is_waiting:
            self._stop_waiting()
        elif self.is_tunnel:
            self._release_lease()
        elif self._server is not None:
            self._release_lease(CANCELLED, "the client disconnected")

    def stop(self) -> None:
        code = RouterUnavailable.code
        message = "the gateway is shutting down"
        if self.is_waiting:
            self._stop_waiting()
            self._send_error(Error(code=code, message=message))
        elif self._framing.is_begun:
            self._break_off(code, message)
        elif self._server is not None:
            self._fail(code, message)

    def _extend(self) -> None:
        """Restart the upstream's timeout after progress, up to the client's deadline."""
        if self._lease is not None:
            timeout_s = self._lease.pause_s if self._framing.is_begun else self._lease.begin_s
            self._due = min(time.monotonic() + timeout_s, self._latest)

    def _stop_waiting(self) -> None:
        self.is_waiting = False
        self._function.prune_waiters()

    def _finish(self) -> None:
        """Complete the response, and release the lease."""
        self._is_over = True
        self.flush()
        self._release_lease()
        self._connection.on_response_complete(self._incoming)

    def _break_off(self, code: str, message: str) -> None:
        self._is_over = True
        self.flush()
        self._release_lease(code, message)
        self._connection.break_off(self._incoming)

    def _fail(self, code: str, message: str) -> None:
        self._release_lease(code, message)
        self._send_error(Error(code=code, message=message))

    def _send_error(self, error: Error) -> None:
        status, headers, body = respond(self._request, error, time.time_ns())
        if self._trace is not None:
            self._trace.end(status, 0, error.code, error.message)
        self._is_over = True
        self._incoming.end(self._incoming.begin(status, headers) + self._framing.chunk(body))

    def _release_lease(self, code: str = "", message: str = "") -> None:
        """Record the request's stats, and release the lease for the next request."""
        lease = self._lease
        upstream = self._server
        now = time.monotonic()
        assert lease is not None
        self._lease = self._server = None
        lease.server.unanswered.pop(lease, None)
        if upstream is not None:
            upstream.owner = None
            upstream.transport.resume_reading()  # in case a slow client had paused it
            took_ms = round((now - self._began) * 1000)
            sizes = self._incoming.size, self._response_size
            waited_ms = round((self._admitted - self._began) * 1000)
            if self._trace is not None and (self._status or code == CANCELLED):
                self._trace.end(self._status, took_ms, code, message)
            request_id = self._request.label
            lease.record_request(
                RequestRecord(request_id, self._status, took_ms, code, message, *sizes, waited_ms)
            )
            upstream.unused_since = now
            is_clean = self._is_sent and self._framing.is_begun and not code
            if (
                not (is_clean and upstream.is_reusable)
                or self._request.is_head
                or self.is_tunnel
                or lease.server.is_held_up(now)
            ):
                lease.drop_connection(is_idle=is_clean)
        self._function.give_back(lease, now)
