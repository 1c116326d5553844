"""Forwards one request to a web app, and its response back to the client.

    client ── ClientConnection ── ProxyRequest ── UpstreamConnection ── web server in a replica

A `ProxyRequest` waits for a reservation (see `reservations`), and then streams both bodies with
backpressure.

- A request is sent at most once. It moves to another replica only if connecting fails.
- Body lengths come from the parsers and messages are re-framed, which prevents request smuggling
  and response splitting through the headers of a client or an upstream.
- A connection that has carried a login never serves another client (see `connection_auth`).
- After a 101 response, the connection is tunnelled as raw bytes, without a timeout.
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
from funker.gateway.proxy import connection_auth, sticky
from funker.gateway.proxy.cold_start_page import COLD_START_PAGE_DELAY_S, ColdStartPage
from funker.gateway.proxy.connection_auth import PinnedConnection
from funker.gateway.proxy.reservations import Reservation, Reservations
from funker.gateway.proxy.upstream import UpstreamConnection
from funker.gateway.request import user_agents
from funker.gateway.request.headers import USER_HEADER, hop_by_hop
from funker.gateway.response import service_worker
from funker.gateway.response.error_filter import ErrorFilter
from funker.gateway.response.from_outcome import SHUTDOWN_ERROR, finalize_headers, respond
from funker.gateway.response.prefix_rewrite import rewrite_for_prefix
from funker.protocol.affinity import affinity_id
from funker.protocol.call_record import MAX_PATH_CHARS
from funker.protocol.errors import DeadlineExceeded, FunctionTimeout, ReplicaLost
from funker.protocol.messages import Error
from funker.telemetry.function_conditions import is_stopped
from funker.telemetry.proxy_stats import NO_RESERVATIONS, STALE_ACCESS, RequestRecord

if TYPE_CHECKING:
    from funker.gateway.request.function_cache import FunctionCache
    from funker.gateway.request.function_request import Request
    from funker.gateway.request.tracing import RequestTrace

#: The error code in the record of a request whose client has disconnected.
CANCELLED = "cancelled"
#: If a server hasn't reacted to `Expect: 100-continue` for this long, the gateway tells the client
#: to continue. Some servers ignore the header and wait for the body.
CONTINUE_DELAY_S = 1.0
#: The status with which a server demands an upgrade to the protocol in its `Upgrade` header.
UPGRADE_REQUIRED = 426
#: Most responses end this soon after their headers, and so need no look at their content type.
_MIN_STREAM_S = 0.001
_EVENT_STREAM = b"text/event-stream"
_COLD_START_HINT = (
    "Try again in a moment. With `--min 1` the app never sleeps, and a longer `--timeout` "
    "lets requests wait longer."
)
#: Pregenerated random request ids. A system call for each id would cost 2 µs.
_request_ids: list[str] = []


def _new_request_id() -> str:
    if not _request_ids:
        _request_ids.extend(os.urandom(16 * 128).hex(" ", 16).split())
    return _request_ids.pop()


class ProxyRequest(RequestHandler):
    """Proxies one request. Implements `ReservationWaiter` and `UpstreamCallbacks`."""

    def __init__(
        self,
        incoming: IncomingRequest,
        request: Request,
        reservations: Reservations,
        cache: FunctionCache,
        trace: RequestTrace | None,
        fallback: Callable[[IncomingRequest, str], RequestHandler],
    ) -> None:
        """`fallback` returns the handler that takes over after an error with one of two codes.

        These are `NO_RESERVATIONS` and `STALE_ACCESS`.
        """
        self._fallback = fallback
        self.is_waiting = True
        self._incoming = incoming
        self._serializer = incoming.serializer
        self.request = request
        self._connection = incoming.connection
        self._cache = cache
        self._trace = trace
        self._started_at = self._admitted_at = time.monotonic()
        timeout = request.client_timeout()
        # When the wait for a reservation, or for the next bytes of the response, times out.
        self._deadline = self._started_at + (request.max_wait_s if timeout is None else timeout)
        # The overall deadline from the client's `X-Timeout` header.
        self._client_deadline = self._deadline if timeout is not None else math.inf
        self._is_chunked = b"transfer-encoding" in request.client_headers
        self._response_size = 0
        self._status = 0
        # When the response's headers arrived, and the first bytes of its body. 0 until then.
        self._head_at = self._body_at = 0.0
        # Whether the complete request has been sent upstream.
        self._is_request_sent = False
        # Whether the response has ended or the client has disconnected.
        self._is_finished = False
        # Response bytes that the next `flush` writes to the client.
        self._write_buffer: list[bytes] = []
        self._upstream: UpstreamConnection | None = None
        self._reservation: Reservation | None = None
        self._connect_task: asyncio.Task[None] | None = None
        # Decides what the client may see of the error with which the request has failed.
        self._filter_task: asyncio.Task[None] | None = None
        request.request_id = request.request_id or _new_request_id()
        self._affinity = sticky.affinity_of(request) if request.function.http.sticky else ""
        # Whether the upstream connection carries a login, and so can't return to the reservation.
        self._has_login = connection_auth.has_login(request)
        self._pinned: PinnedConnection | None = None
        affinity = self._affinity
        attachment = self._connection.attachment
        if isinstance(attachment, PinnedConnection) and attachment.is_for(request):
            self._pinned = attachment
            affinity = affinity_id(attachment.replica)
        tag = request.function.access_tag
        self._pool = reservations.pool_for(
            (request.target.function, request.credential, affinity, request.is_probe, tag)
        )

    def start(self) -> None:
        if (reservation := self._pool.acquire(self)) is not None:
            self.admit(reservation)

    # Acquiring a reservation

    def admit(self, reservation: Reservation) -> None:
        """Send the request with this reservation, reusing its connection if possible."""
        self.is_waiting = False
        self._admitted_at = time.monotonic()
        self._reservation = reservation
        if self._pinned is not None and self._pinned.replica == reservation.replica:
            reservation.drop_connection()
            reservation.connection = self._pinned.upstream
            self._connection.attachment = self._pinned = None
            self._has_login = True
        connection = reservation.connection
        if connection is not None and connection.is_reusable and not connection.is_stale():
            self._send(connection)
            return
        reservation.drop_connection()
        self._connect_task = asyncio.create_task(self._connect(reservation))

    def reject(self, error: Error) -> None:
        """Handle the failure to get a reservation."""
        self.is_waiting = False
        if error.code in (NO_RESERVATIONS, STALE_ACCESS):
            self._connection.start_handler(self._fallback(self._incoming, error.code))
            return
        self.request.request_id = error.id or self.request.request_id
        if error.code == DeadlineExceeded.code and self._is_starting():
            if is_stopped(self._cache.function_for(self.request.target).status):
                error = error.replace(message=f"the app is stopped: {error.message}")
            else:
                message = f"the app is starting: {error.message}"
                error = error.replace(message=message, hint=_COLD_START_HINT)
        self._send_error(error)

    def _is_starting(self) -> bool:
        """Whether the app is in a cold start: it has no replicas, as opposed to only busy ones."""
        function = self._cache.function_for(self.request.target)
        return function.is_app and not function.status.replicas

    def _show_cold_start_page(self) -> bool:
        """Switch to the cold start page if this is a page view during a cold start."""
        request = self.request
        is_navigation = request.is_page_view and user_agents.is_navigation(request.client_headers)
        if not (is_navigation and self._is_starting()):
            return False
        status = self._cache.function_for(request.target).status
        self.is_waiting = False
        self._connection.start_handler(ColdStartPage(self._incoming, request, self._pool, status))
        # Only after the page has queued, or the pending reservation request would be cancelled.
        self._pool.prune_waiters()
        if self._trace is not None:
            self._trace.end(503, 0, "", "")
        return True

    async def _connect(self, reservation: Reservation) -> None:
        await reservation.open_connection()
        self._connect_task = None
        if self._is_finished:
            self._release_reservation()
        elif reservation.connection is not None:
            self._send(reservation.connection)
        else:
            # Nothing has been sent, so the request can safely be retried on another replica.
            self._reservation = None
            self.is_waiting = True
            if (next_reservation := self._pool.acquire(self)) is not None:
                self.admit(next_reservation)

    # Forwarding the request

    def _send(self, upstream: UpstreamConnection) -> None:
        assert self._reservation is not None
        self._upstream = upstream
        self._reset_timeout()
        self._reservation.upstream.pending[self._reservation] = time.monotonic()
        upstream.begin(
            self,
            self._serialize_head() + self._take_body(),
            may_switch=bool(self._incoming.head.upgrade),
        )
        if self._connection.is_write_paused:  # the previous response still fills the write buffer
            self.pause_response()

    def _serialize_head(self) -> bytes:
        request = self.request
        head = self._incoming.head
        upgrade = head.upgrade
        target = request.function_path.encode("latin-1") or b"/"
        if head.target == b"*":
            target = head.target
        elif request.query or head.target.endswith(b"?"):
            target += b"?" + request.query
        headers = request.function_headers()
        caller = b"" if self._reservation is None else self._reservation.caller
        if request.identity and caller == request.function.http.login_proxy.encode():
            headers = headers + request.identity
        if service_worker.is_script_request(request):
            headers = service_worker.request_headers(headers)
        lines = [b"%b %b HTTP/1.1" % (request.method.encode(), target)]
        lines += map(b": ".join, headers)
        # A login proxy's user takes precedence over its key.
        if caller and USER_HEADER not in dict(headers):
            lines.append(b"%b: %b" % (USER_HEADER, caller))
        if b"host" not in request.client_headers:  # optional in HTTP/1.0
            lines.append(b"host: localhost")
        if self._is_chunked:
            lines.append(b"transfer-encoding: chunked")
        if upgrade:
            lines += [b"connection: upgrade", b"upgrade: " + upgrade]
        return b"\r\n".join([*lines, b"\r\n"])

    def _take_body(self) -> bytes:
        """Return the body bytes not yet sent upstream, with chunked framing if needed."""
        incoming = self._incoming
        if incoming.head.upgrade and not self.is_tunnel:
            # Bytes after an upgrade request aren't HTTP. Withhold them until the upstream accepts
            # it.
            self._is_request_sent = True
            return b""
        data = incoming.take_body()
        if self._is_chunked and data:
            data = b"%x\r\n%b\r\n" % (len(data), data)
        if incoming.is_body_complete and not self._is_request_sent:
            self._is_request_sent = True
            if self._is_chunked:
                data += b"0\r\n\r\n"
        return data

    def on_body(self) -> None:
        upstream = self._upstream
        incoming = self._incoming
        if (
            upstream is None
            or upstream.is_write_paused
            or not (incoming.buffered_size or not self._is_request_sent)
        ):
            return
        # An upstream may reject a large body and close the connection. A write would then fail and
        # discard the response, so read the response first.
        if (
            incoming.size > BODY_HIGH_WATER_MARK
            and not self._serializer.is_started
            and upstream.is_readable()
        ):
            return
        if data := self._take_body():
            upstream.transport.write(data)
            self._reset_timeout()

    # Forwarding the response

    def on_head(self, status: int, reason: bytes, headers: list[Header]) -> None:
        dropped = hop_by_hop(headers)
        if status in (SWITCHING_PROTOCOLS, UPGRADE_REQUIRED):
            dropped -= {b"upgrade"}
        forwarded = [header for header in headers if header[0] not in dropped]
        if status < 200 and status != SWITCHING_PROTOCOLS:
            self._on_interim_response(status, reason, forwarded)
            return
        assert self._reservation is not None
        assert self._upstream is not None
        request = self.request
        if request.function.http.sticky:
            affinity = affinity_id(self._reservation.replica)
            if affinity != self._affinity and not sticky.is_shared(forwarded):
                forwarded.append(sticky.cookie(request, affinity))
        script_headers = None
        if service_worker.is_script_request(request):
            script_headers = service_worker.response_headers(status, forwarded)
        self._status = status
        self._head_at = time.monotonic()
        self._reservation.upstream.pending.pop(self._reservation, None)
        forwarded = finalize_headers(script_headers or forwarded, request, time.time_ns())
        self._write_buffer.append(self._incoming.begin_response(status, forwarded, reason))
        if script_headers:
            self.on_chunk(service_worker.PREAMBLE)
        self._reset_timeout()
        if status == SWITCHING_PROTOCOLS:
            self.is_tunnel = True
            self._upstream.transport.write(self._incoming.take_body())
        elif self.request.is_head:
            self.on_end()

    def _on_interim_response(self, status: int, reason: bytes, headers: list[Header]) -> None:
        """Forward an informational (1xx) response. The final response follows."""
        if status == 100 and self._incoming.awaits_continue:
            self._write_buffer.append(self._incoming.continue_response())
        else:
            headers = rewrite_for_prefix(headers, self.request)
            self._write_buffer.append(self._serializer.interim(status, reason, headers))

    def on_chunk(self, data: bytes) -> None:
        self._body_at = self._body_at or time.monotonic()
        self._response_size += len(data)
        self._reset_timeout()
        self._write_buffer.append(self._serializer.chunk(data))

    def on_end(self) -> None:
        if self._serializer.is_started and not self.is_tunnel and not self._is_finished:
            self._write_buffer.append(self._serializer.end())
            self._finish()

    def flush(self) -> None:
        """Write the buffered response bytes to the client."""
        if self._write_buffer:
            data = (
                b"".join(self._write_buffer)
                if len(self._write_buffer) > 1
                else self._write_buffer[0]
            )
            self._write_buffer.clear()
            self._incoming.write(data)
        if not self._is_finished:
            self.on_body()

    def on_lost(self, *, is_complete: bool, parse_error: str) -> None:
        """Handle a closed upstream connection. `parse_error` is set for a malformed response."""
        if self.is_tunnel:
            self._finish()
        elif not self._serializer.is_started:
            reason = "the server closed the connection without a response"
            if parse_error:
                reason = f"the server's response is not valid HTTP: {parse_error}"
            self._fail(ReplicaLost.code, f"{reason}; the request may have run")
        elif is_complete:
            self.on_end()
        else:
            self._abort(ReplicaLost.code, parse_error or "the server's response is incomplete")

    # Backpressure

    def pause_response(self) -> None:
        if self._upstream is not None:
            self._upstream.transport.pause_reading()

    def resume_response(self) -> None:
        if self._upstream is not None:
            self._upstream.transport.resume_reading()

    # Timeouts and completion

    def on_tick(self, now: float) -> None:
        """Check timeouts, and show the cold start page when it is due."""
        if self._is_finished:
            return
        if self._connection.is_write_paused:
            self._reset_timeout()  # a slow client doesn't count against the upstream's timeout
        if (
            self.is_waiting
            and now > self._started_at + COLD_START_PAGE_DELAY_S
            and (
                not self.request.avoids_loading_page
                or now > self._deadline - COLD_START_PAGE_DELAY_S
            )
            and self._show_cold_start_page()
        ):
            return
        if self._upstream is not None and now > self._admitted_at + CONTINUE_DELAY_S:
            self._incoming.write(self._incoming.continue_response())
        if self.request.function.http.stops_first and self._blocks_update():
            self._abort(CANCELLED, "the stream was closed for an update")
            return
        if now < self._deadline or self.is_tunnel or self._connect_task is not None:
            return
        if self._reservation is None:
            message = f"waited {now - self._started_at:.3g} s for a replica"
            self._stop_waiting()
            self.reject(Error(code=DeadlineExceeded.code, message=message))
            return
        reservation = self._reservation
        is_deadline = self._deadline == self._client_deadline
        code = DeadlineExceeded.code if is_deadline else FunctionTimeout.code
        if not is_deadline:  # a client's deadline says nothing about the server's health
            reservation.cancel()
        if self._serializer.is_started:
            self._abort(code, f"the server's response stalled for {reservation.read_timeout_s:g} s")
        else:
            self._fail(
                code, f"the server didn't respond within {reservation.response_timeout_s:g} s"
            )

    def _blocks_update(self) -> bool:
        """Whether this is a WebSocket or an event stream to a replica that is draining.

        With `stop-first`, all other requests would wait until it ends. Its client reconnects.
        """
        if self._reservation is None or not self._is_open_ended():
            return False
        replicas = self._cache.function_for(self.request.target).status.replicas
        return any(
            status.leaving and status.replica == self._reservation.replica for status in replicas
        )

    def _is_open_ended(self) -> bool:
        """Whether the response is a WebSocket or an event stream."""
        content_type = dict(self._incoming.response_headers).get(b"content-type", b"")
        return self.is_tunnel or content_type.startswith(_EVENT_STREAM)

    def _stream_ms(self, now: float) -> int:
        """Return the milliseconds since the response began, which don't count as latency.

        Some servers send their headers before they do the work, so a response begins with its
        body. A WebSocket or an event stream may be silent for hours, and begins with its headers.
        """
        if not self._head_at or now - self._head_at < _MIN_STREAM_S:
            return 0
        began_at = self._head_at if self._is_open_ended() else self._body_at or now
        return round((now - began_at) * 1000)

    def on_disconnect(self) -> None:
        self._is_finished = True
        if self._filter_task is not None:
            self._filter_task.cancel()
        elif self.is_waiting:
            self._stop_waiting()
        elif self.is_tunnel:
            self._release_reservation()
        elif self._upstream is not None:
            self._release_reservation(CANCELLED, "the client disconnected")

    def stop(self) -> None:
        code, message = SHUTDOWN_ERROR.code, SHUTDOWN_ERROR.message
        if self.is_waiting:
            self._stop_waiting()
            self._send_error(SHUTDOWN_ERROR)
        elif self._serializer.is_started:
            self._abort(code, message)
        elif self._upstream is not None:
            self._release_reservation(code, message)
            self._send_error(SHUTDOWN_ERROR)

    def _reset_timeout(self) -> None:
        """Restart the upstream's timeout after progress, up to the client's deadline."""
        if self._reservation is not None:
            timeout_s = (
                self._reservation.read_timeout_s
                if self._serializer.is_started
                else self._reservation.response_timeout_s
            )
            self._deadline = min(time.monotonic() + timeout_s, self._client_deadline)

    def _stop_waiting(self) -> None:
        self.is_waiting = False
        self._pool.prune_waiters()

    def _finish(self) -> None:
        """Complete the response, and release the reservation."""
        self._is_finished = True
        self.flush()
        self._release_reservation()
        self._connection.on_response_complete(self._incoming)

    def _abort(self, code: str, message: str) -> None:
        self._is_finished = True
        self.flush()
        self._release_reservation(code, message)
        self._connection.abort_response(self._incoming)

    def _fail(self, code: str, message: str) -> None:
        self._release_reservation(code, message)
        self._send_error(Error(code=code, message=message))

    def _send_error(self, error: Error) -> None:
        self._is_finished = True
        if ErrorFilter.applies_to(error, self.request.target.function):
            self._filter_task = asyncio.create_task(self._filter_error(error))
        else:
            self._write_error(error, visible=error)

    async def _filter_error(self, error: Error) -> None:
        visible = await ErrorFilter(self._pool.reservations.router).for_request(error, self.request)
        self._filter_task = None
        self._write_error(error, visible=visible)

    def _write_error(self, error: Error, *, visible: Error) -> None:
        status, headers, body = respond(self.request, visible, time.time_ns())
        if self._trace is not None:
            self._trace.end(status, 0, error.code, error.message)
        self._incoming.end_response(
            self._incoming.begin_response(status, headers) + self._serializer.chunk(body)
        )

    def _release_reservation(self, code: str = "", message: str = "") -> None:
        """Record the request's stats, and release the reservation for the next request."""
        reservation = self._reservation
        upstream = self._upstream
        now = time.monotonic()
        assert reservation is not None
        self._reservation = self._upstream = None
        reservation.upstream.pending.pop(reservation, None)
        if upstream is not None:
            upstream.owner = None
            upstream.transport.resume_reading()  # in case a slow client had paused it
            took_ms = round((now - self._started_at) * 1000)
            waited_ms = round((self._admitted_at - self._started_at) * 1000)
            if self._trace is not None and (self._status or code == CANCELLED):
                self._trace.end(self._status, took_ms, code, message)
            request = self.request
            path = request.function_path[:MAX_PATH_CHARS] or "/"
            stream_ms = self._stream_ms(now)
            has_failed = bool(code) or self._status >= 500
            if reservation.wants_record(
                has_failed=has_failed, took_ms=took_ms, waited_ms=waited_ms
            ):
                outcome = request.request_id, self._status, took_ms, code, message
                sizes = self._incoming.size, self._response_size
                reservation.add_record(
                    RequestRecord(*outcome, *sizes, waited_ms, request.method, path, stream_ms)
                )
            else:
                reservation.stats.count(self._status, took_ms, request.method, path, stream_ms)
            upstream.idle_since = now
            is_clean = self._is_request_sent and self._serializer.is_started and not code
            is_reusable = (
                is_clean and upstream.is_reusable and not (request.is_head or self.is_tunnel)
            )
            if self._has_login and is_reusable and connection_auth.may_pin(request, self._status):
                reservation.connection = None
                self._connection.attach(PinnedConnection(upstream, reservation, request))
            elif self._has_login or not is_reusable or reservation.upstream.should_unblock(now):
                reservation.drop_connection(is_idle=is_clean)
        self._pool.release(reservation, now)
