"""Runs an HTTP server as the handler, and forwards each call to it as a request.

    worker ── the server, on 127.0.0.1

With `isolation: none` the server is long-lived and handles concurrent requests. Otherwise the
worker starts a server for each call.

OpenFaaS images run this way, with `of-watchdog` as the server.
"""

from __future__ import annotations

import contextlib
import functools
import os
import select
import socket
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from funker.protocol.defaults import UPSTREAM_BLOCKED_AFTER_S
from funker.protocol.http_headers import connection_options, is_connection_login
from funker.util import fast_json, url_statuses
from funker_runtime.codec import request_stream
from funker_runtime.codec.results import EncodedResult, guess_stream_type, guess_type
from funker_runtime.handlers.command import with_port
from funker_runtime.handlers.continuous_program import ContinuousProgram
from funker_runtime.handlers.loader import HandlerError
from funker_runtime.handlers.program_handler import READ_SIZE
from funker_runtime.handlers.web import direct_access, periodic_check, port_owner
from funker_runtime.handlers.web.readiness import (
    HOST,
    PROBE_TIMEOUT_S,
    UNSUPPORTED_PROTOCOL_HINT,
    ProbeResult,
    ReadinessProbe,
    get,
)
from funker_runtime.handlers.web.reservations import ServerReservations
from funker_runtime.sdk.http import request_of

if TYPE_CHECKING:
    from http.client import HTTPConnection, HTTPResponse

    from funker_runtime.settings import Settings

#: Variables that hold the URL of an OpenFaaS watchdog's upstream, which starts after the watchdog.
UPSTREAM_VARIABLES = ("http_upstream_url", "upstream_url")

#: Interval between readiness probes.
PROBE_INTERVAL_S = 0.01
#: The interval once the server responds. Each probe may then query a database and write a log line.
RESPONDING_PROBE_INTERVAL_S = 0.25
#: The interval once the server has been failing its probes for `DIAGNOSE_INTERVAL_S`.
FAILING_PROBE_INTERVAL_S = 1.0
#: After a connection error, how long to wait to see whether the server has died.
EXIT_WAIT_S = 0.5
#: Interval between checks of why the server isn't ready. Each new reason is logged.
DIAGNOSE_INTERVAL_S = 5.0
#: How long an idle keep-alive connection may be reused. Servers close theirs after 2 s or more, and
#: a request sent at that moment would be lost.
KEEP_ALIVE_TIMEOUT_S = 1.0
#: How many ephemeral ports to try if the configured port is taken.
_MAX_PORT_ATTEMPTS = 10

#: Hop-by-hop and framing headers. Stripped in both directions.
_HOP_BY_HOP = frozenset({"connection", "content-length", "keep-alive", "transfer-encoding"})
#: Response headers to strip: the content type has its own field, and the gateway sets the date.
_STRIPPED_RESPONSE_HEADERS = _HOP_BY_HOP | {"content-type", "date"}


class NoResponse(Exception):
    """Raised if the server sends no valid HTTP response."""


class Server(ContinuousProgram):
    """A command that starts an HTTP server on `port`. Raises `HandlerError` for an invalid command.

    Response bodies beyond `max_body` bytes aren't read. Threads share a keep-alive connection pool.
    """

    def __init__(self, command: Sequence[str], *, port: int, settings: Settings) -> None:
        super().__init__(command, settings)
        self._port = port
        self._max_body = settings.max_body
        self._reservations: ServerReservations | None = None
        self._trusted_gateways: frozenset[str] = frozenset()
        self._probe = ReadinessProbe(settings.health_path)
        #: The connection in use, by thread.
        self._connections: dict[int, HTTPConnection] = {}
        #: The pool of idle connections, each with the time of its last use.
        self._idle_connections: list[tuple[HTTPConnection, float]] = []

    def start(self) -> None:
        port, self._port_lock = _claim_port(self._port)
        # Leave PORT alone if a watchdog's upstream may listen on it.
        if os.environ.get("PORT", str(self._port)) == str(self._port) and not _upstream_urls():
            os.environ["PORT"] = str(port)
        os.environ["FUNKER_SERVER_PORT"] = str(port)
        if os.environ.get("HOSTNAME") == socket.gethostname() and self._settings.is_in_container:
            # Docker sets this variable, and Next.js would then listen only on that address.
            os.environ["HOSTNAME"] = "0.0.0.0"  # noqa: S104
        self._port = port
        self._command = with_port(self._command, os.environ.get("PORT", str(port)))
        if self._settings.is_in_container and self._settings.accepts_reservations:
            self._trusted_gateways = direct_access.trust_gateways(self._command, os.environ)
        super().start()

    def reads_stream(self, _content_type: str) -> bool:
        return True

    def load(self) -> None:
        if self._is_loaded:
            return
        ready = self._wait_until_ready()
        for url in _upstream_urls():
            while not _is_listening(url):
                self._wait_between_probes()
        if self._settings.is_loopback_only:
            _require_loopback(self._port)
        if self._settings.accepts_reservations:
            direct_peers = direct_access.direct_peers(self._trusted_gateways, ready)
            self._reservations = ServerReservations(self._port, self._settings, direct_peers)
        self._is_loaded = True

    def _wait_until_ready(self) -> ProbeResult:
        """Return the passing result. Raises `HandlerError` if the server doesn't speak HTTP/1."""
        diagnose_at = time.monotonic() + DIAGNOSE_INTERVAL_S
        diagnosis = ""
        diagnosed_status = 0
        while True:
            result = self._probe.send(self._port)
            is_final = self._probe.passes(result) or result.is_other_protocol
            # If the port is hard-coded in the app, the response may be from another replica.
            if is_final and port_owner.may_be_ours(self._port):
                break
            is_responding = result.status > 0
            interval_s = FAILING_PROBE_INTERVAL_S if diagnosis else RESPONDING_PROBE_INTERVAL_S
            self._wait_between_probes(interval_s if is_responding else PROBE_INTERVAL_S)
            # Correct a logged reason at once: the load timeout may end before the next check.
            is_outdated = diagnosis and result.status != diagnosed_status
            if is_outdated or time.monotonic() >= diagnose_at:
                diagnose_at = time.monotonic() + DIAGNOSE_INTERVAL_S
                diagnosed_status = result.status
                previous = diagnosis
                diagnosis = self._probe.explain(result, self._port, port_owner.our_addresses())
                # A server that logs each probe would push the reason out of a deploy's log excerpt.
                if diagnosis != previous or is_responding:
                    print(f"funker: {diagnosis}", file=sys.stderr)
        if result.is_other_protocol:
            raise HandlerError(
                f"the server on port {self._port} doesn't respond with HTTP/1. "
                f"{UNSUPPORTED_PROTOCOL_HINT}"
            )
        return result

    def watch_health(self, report: Callable[[int, str], None]) -> None:
        if interval_s := self._settings.health_interval:
            threading.Thread(
                target=lambda: periodic_check.run(
                    self._probe,
                    self._port,
                    interval_s=interval_s,
                    stopping=self._stopping,
                    report=report,
                ),
                name="health",
                daemon=True,
            ).start()

    def check_url(self, report: Callable[[tuple[int, ...]], None]) -> None:
        if not self._settings.url_check:
            return
        http = fast_json.loads(self._settings.url_check.encode())

        def get_status(path: str) -> int:
            result = get(
                self._port,
                path,
                dict(http["headers"]),
                timeout_s=url_statuses.TIMEOUT_S,
                body_s=url_statuses.BODY_TIMEOUT_S,
            )
            return url_statuses.effective_status(
                {**http, "path": path},
                result.status,
                result.location,
                is_truncated=result.is_truncated,
                content_type=result.content_type,
            )

        threading.Thread(
            target=lambda: report(url_statuses.statuses_of(get_status, http["path"])),
            name="url",
            daemon=True,
        ).start()

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        """Raises `NoResponse`. If the server dies, so does this worker."""
        from http.client import HTTPException, IncompleteRead

        if call.get("visit") and self._reservations is not None:
            return self._reservations.serve(call)
        http = request_of(call)
        target = f"{http['path']}?{http['query']}" if http["query"] else http["path"]
        headers = [pair for pair in http["headers"] if pair[0].lower() != "x-forwarded-user"]
        if "caller" in call:
            headers.append(["x-forwarded-user", call["caller"]])
        if trace := call.get("traceparent"):
            other_headers = [pair for pair in headers if pair[0] != "traceparent"]
            headers = [*other_headers, ["traceparent", trace]]
        connection = self._take_connection()
        streamed_result = None
        sender = None
        try:
            if "source" in call:
                is_chunked = _send(connection, http["method"], target, headers, None)
                sender = _BodySender(connection.sock, call, is_chunked=is_chunked)
            else:
                _send(connection, http["method"], target, headers, body)
            self._wait_for_response(connection)
            response = connection.getresponse()
            is_long = response.length is None or response.length > self._max_body
            if call.get("stream") and is_long:
                streamed_result = _stream_response(response, call)
            response_body = response.read(self._max_body + 1)
            if (
                response.length and len(response_body) <= self._max_body
            ):  # `read` ignores truncation
                raise IncompleteRead(response_body, response.length)
            if not response.isclosed() or response.status < 200:
                connection.close()
            if sender is not None and not sender.is_done:  # it responded before the upload ended
                connection.close()
            if _has_login(headers):  # the next call would inherit it
                connection.close()
        except (HTTPException, OSError) as error:
            connection.close()
            if self.wait_for(seconds=EXIT_WAIT_S):
                self.mirror_exit()
            raise NoResponse(f"the server sent no response: {error!r}") from None
        except BaseException:  # a stopped call's response may still arrive
            connection.close()
            raise
        finally:
            if sender is not None:
                sender.end()
        # Not in `finally`: stopping this call must not close a connection that another call reuses.
        if self._connections.pop(threading.get_ident(), None) and connection.sock is not None:
            self._idle_connections.append((connection, time.monotonic()))
        return streamed_result or (
            _head(response, guess_type(response_body), has_length=not response_body),
            response_body,
        )

    def stop(self, thread: int) -> None:
        if self._reservations is not None:
            self._reservations.stop(thread)
        with contextlib.suppress(OSError, AttributeError, KeyError):
            self._connections.pop(thread).sock.shutdown(socket.SHUT_RDWR)

    def recover(self) -> None:
        # The server may still be working on the stopped request. It has recovered once it responds
        # to another.
        self._close_idle_connections()
        while not 0 < self._probe.send(self._port).status < 500:
            self._wait_between_probes()
            self._close_idle_connections()

    def _take_connection(self) -> HTTPConnection:
        """Return a connection for this thread. `http.client` reopens a closed one on use."""
        try:
            connection, idle_since = self._idle_connections.pop()
        except IndexError:
            connection = _connection(self._port)
        else:
            # An idle connection that is readable has been closed by the server. This must be
            # detected before sending: afterwards the server may have read the request, so a retry
            # would break at-most-once delivery.
            if time.monotonic() >= idle_since + KEEP_ALIVE_TIMEOUT_S:
                connection.close()
                self._close_idle_connections()
            elif connection.sock is None or _is_readable(connection.sock, 0):
                connection.close()
        self._connections[threading.get_ident()] = connection
        return connection

    def _wait_for_response(self, connection: HTTPConnection) -> None:
        """Wait for the response, closing idle connections that may block the server."""
        while connection.sock is not None and not _is_readable(
            connection.sock, UPSTREAM_BLOCKED_AFTER_S
        ):
            self._close_idle_connections()

    def _close_idle_connections(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle_connections.pop()[0].close()

    def _wait_between_probes(self, seconds: float = PROBE_INTERVAL_S) -> None:
        if self.wait_for(seconds=seconds):
            self.mirror_exit()

    def _shut_down(self) -> None:
        self._stopping.set()
        self._close_idle_connections()  # a graceful shutdown waits for open connections
        super()._shut_down()


def _require_loopback(port: int) -> None:
    if exposed := port_owner.exposed_addresses(port):
        addresses = ", ".join(f"port {number} of {host}" for host, number in exposed)
        raise HandlerError(
            f"the server listens on {addresses}, where other machines could open this app without "
            f"the gateway's checks. Make it listen on {HOST}, for example with "
            f"`--bind {HOST}:$PORT` or `app.listen(process.env.PORT, '{HOST}')`"
        )


def _connection(port: int) -> HTTPConnection:
    from http.client import HTTPConnection

    connection = HTTPConnection(HOST, port, blocksize=READ_SIZE)
    connection.response_class = _response_class()
    return connection


@functools.cache
def _response_class() -> type[HTTPResponse]:
    from http.client import HTTPResponse, parse_headers  # takes 20 ms, while the server starts

    class Response(HTTPResponse):
        """Skips 1xx responses such as 103 Early Hints, which `http.client` treats as final."""

        def _read_status(self) -> tuple[str, int, str]:
            status = super()._read_status()  # type: ignore[misc]
            while 101 < status[1] < 200:
                parse_headers(self.fp)
                status = super()._read_status()  # type: ignore[misc]
            return status  # type: ignore[no-any-return]

    return Response


def _is_readable(sock: socket.socket, seconds: float) -> bool:
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    return bool(poller.poll(seconds * 1000))


def _claim_port(preferred: int) -> tuple[int, socket.socket]:
    """Reserve the preferred port, or a free one if it is taken. Return the port and its lock.

    Replicas on one machine share its ports, and a server may take a long time to start listening.
    The lock is an abstract Unix socket, whose name is unique in the network namespace. Closing the
    socket releases the port.
    """
    for candidate in (preferred, *[0] * _MAX_PORT_ATTEMPTS):
        claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        with contextlib.suppress(OSError):
            port = candidate or _ephemeral_port()
            # Lock first: the check occupies the port, so another replica's server couldn't bind it.
            claim.bind(f"\0funker-port-{port}")
            socket.create_server(("", port)).close()  # many servers listen on all addresses
            return port, claim
        claim.close()
    return preferred, claim


def _ephemeral_port() -> int:
    with socket.socket() as sock:
        sock.bind((HOST, 0))
        return int(sock.getsockname()[1])


class _BodySender:
    """Sends a streamed request body in a thread, since the server may respond meanwhile.

    Sending everything before reading could deadlock.
    """

    def __init__(self, sock: socket.socket, call: Mapping[str, Any], *, is_chunked: bool) -> None:
        self.is_done = False
        self._socket = sock.dup()  # `http.client` may close the original
        self._is_chunked = is_chunked
        self._thread = threading.Thread(target=self._run, args=[call], daemon=True)
        self._thread.start()

    def end(self) -> None:
        if not self.is_done:
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def _run(self, call: Mapping[str, Any]) -> None:
        with self._socket, request_stream.open_body(call, b"") as file:
            try:
                while data := file.read1(READ_SIZE):  # type: ignore[attr-defined]
                    framed = b"%x\r\n%s\r\n" % (len(data), data) if self._is_chunked else data
                    self._socket.sendall(framed)
                if self._is_chunked:
                    self._socket.sendall(b"0\r\n\r\n")
                self.is_done = True
            except request_stream.BrokenOff:
                self.end()  # the server must not take a truncated body for a complete one
            except OSError:
                pass  # the server responded without reading the whole body


def _has_login(headers: Sequence[Sequence[str]]) -> bool:
    """Return whether a request signs in its connection, as with NTLM or Negotiate."""
    return any(
        name.lower() == "authorization" and is_connection_login(value) for name, value in headers
    )


def _send(
    connection: HTTPConnection, method: str, target: str, headers: Any, body: bytes | None
) -> bool:
    """Send a request. With `body=None` the body follows later. Return whether it is chunked."""
    connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
    forwarded = [(name, value) for name, value in headers if name not in _HOP_BY_HOP]
    if not any(name == "host" for name, _ in forwarded):
        forwarded.append(("host", HOST))
    for name, value in forwarded:
        connection.putheader(name, value)
    length = len(body) if body is not None else dict(headers).get("content-length")
    if length is None:
        connection.putheader("transfer-encoding", "chunked")
    else:
        connection.putheader("content-length", str(length))
    with contextlib.suppress(BrokenPipeError, ConnectionResetError):
        # The server may respond without reading the whole body.
        connection.endheaders(body or None)
    return length is None


def _stream_response(response: HTTPResponse, call: Mapping[str, Any]) -> EncodedResult:
    """Stream a response as the server produces it. Raises like `HTTPResponse.read`."""
    from funker_runtime.codec.result_stream import ResultWriter

    data = response.read1(READ_SIZE)
    writer = ResultWriter(call, _head(response, guess_stream_type(data), has_length=True))
    try:
        while data:
            writer.write(data)
            data = response.read1(READ_SIZE)
    finally:
        result = writer.end()
    return result


def _head(response: HTTPResponse, default_type: str, *, has_length: bool) -> dict[str, Any]:
    """Return a result's head for a response, with `default_type` if it has no content type.

    `has_length` keeps `content-length`, for a streamed response or the response to a HEAD request.
    """
    headers = [(name.lower(), value) for name, value in response.getheaders()]
    preserved = {"content-length"} if has_length else set()
    stripped = (_STRIPPED_RESPONSE_HEADERS | connection_options(headers)) - preserved
    headers = [pair for pair in headers if pair[0] not in stripped]
    if response.getheader("content-type") is None:
        headers.append(("content-type", ""))  # keeps the gateway from sending the guessed type
    return {
        "content_type": response.getheader("content-type") or default_type,
        "http": {"status": response.status, "headers": headers},
    }


def _upstream_urls() -> list[str]:
    return [url for name in UPSTREAM_VARIABLES if (url := os.environ.get(name))]


def _is_listening(url: str) -> bool:
    from urllib.parse import urlsplit

    address = urlsplit(url)
    try:
        socket.create_connection((address.hostname, address.port or 80), PROBE_TIMEOUT_S).close()
    except OSError:
        return False
    return True
