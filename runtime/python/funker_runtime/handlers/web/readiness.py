"""The readiness probe of a web server, and explanations of why a server isn't ready."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from funker.protocol.defaults import DEFAULT_HEALTH_PATH

if TYPE_CHECKING:
    from http.client import HTTPResponse
    from socket import socket

#: The loopback address at which the replica reaches its web server.
HOST = "127.0.0.1"
#: Timeout of one probe.
PROBE_TIMEOUT_S = 5.0
#: Timeout of a probe for which a request waits.
QUICK_PROBE_TIMEOUT_S = 1.0
#: A probe reads response bodies of at most this length.
MAX_DRAINED_BYTES = 1024 * 1024

UNSUPPORTED_PROTOCOL_HINT = (
    "Funker only proxies plain HTTP/1.1. Turn off the server's TLS. Run gRPC, HTTP/2-only and raw "
    "TCP servers as Docker services with a published port."
)


class ProbeResult(NamedTuple):
    #: The response's status. 0 without an HTTP response.
    status: int = 0
    #: Whether the server has sent bytes that aren't HTTP/1.
    is_other_protocol: bool = False
    #: The response's `Location` header.
    location: str = ""
    content_type: str = ""
    #: Whether the server has closed the connection before the end of the body.
    is_truncated: bool = False
    #: The response's `Server` header, in lowercase.
    server: str = ""
    #: Whether the server would have accepted another request on the connection.
    keeps_alive: bool = False


def get(
    port: int,
    path: str,
    headers: Mapping[str, str],
    *,
    timeout_s: float,
    body_s: float = 0.0,
    host: str = HOST,
) -> ProbeResult:
    """Send a GET. With `body_s`, read the body for at most that long, to see if it breaks off."""
    # Importing takes 20 ms, while the server starts.
    from http.client import BadStatusLine, HTTPConnection, HTTPException, RemoteDisconnected

    try:
        connection = HTTPConnection(host, port, timeout=timeout_s)
        with contextlib.closing(connection):
            connection.request("GET", path, headers=headers)
            sock = connection.sock  # `getresponse` may hand it over to the response
            response = connection.getresponse()
            if body_s:
                with response:
                    is_truncated = _is_truncated(response, sock, time.monotonic() + body_s)
                return ProbeResult(
                    response.status,
                    location=response.getheader("location", ""),
                    content_type=response.getheader("content-type", ""),
                    is_truncated=is_truncated,
                )
            # Closing with unread data resets the connection, which servers log as an error.
            if response.length is not None and response.length <= MAX_DRAINED_BYTES:
                with contextlib.suppress(HTTPException, OSError):
                    response.read()
            server = response.getheader("server", "").lower()
            return ProbeResult(response.status, server=server, keeps_alive=not response.will_close)
    except RemoteDisconnected:
        return ProbeResult()
    except BadStatusLine:
        return ProbeResult(is_other_protocol=True)
    except (HTTPException, OSError):
        return ProbeResult()


def _is_truncated(response: HTTPResponse, sock: socket, deadline: float) -> bool:
    from http.client import HTTPException

    try:
        while not response.isclosed() and (left_s := deadline - time.monotonic()) > 0:
            sock.settimeout(left_s)
            if not response.read1(MAX_DRAINED_BYTES):
                return bool(response.length)
    except (HTTPException, OSError) as error:
        return not isinstance(error, TimeoutError)
    return False


class ReadinessProbe:
    """`setting` is the value of FUNKER_HEALTH_PATH."""

    def __init__(self, setting: str) -> None:
        host, slash, path = setting.partition("/")
        self.path = slash + path or DEFAULT_HEALTH_PATH
        self._headers = {"Host": host} if host else {}
        self._first_bad_status = 400 if setting else 500

    def send(self, port: int) -> ProbeResult:
        return get(port, self.path, self._headers, timeout_s=PROBE_TIMEOUT_S)

    def send_as_proxy(self, host: str, port: int) -> ProbeResult:
        """Probe `host`. An app that requires HTTPS redirects this unless it trusts the peer."""
        headers = {"Host": f"{HOST}:{port}", **self._headers, "X-Forwarded-Proto": "https"}
        return get(port, self.path, headers, timeout_s=QUICK_PROBE_TIMEOUT_S, host=host)

    def passes(self, result: ProbeResult) -> bool:
        return 0 < result.status < self._first_bad_status

    def explain(self, result: ProbeResult, port: int, addresses: Sequence[tuple[str, int]]) -> str:
        """Explain a failed probe of `port`, given the addresses on which the server listens."""
        if result.status:
            message = (
                f"{self.path} returns status {result.status}, and the server is ready once that "
                f"is below {self._first_bad_status}."
            )
            if result.status in (400, 403, 421) and not self._headers:
                message += f" If it checks the Host header: `--health-path HOST{self.path}`."
            return message
        hosts = {host for host, listen_port in addresses if listen_port == port}
        if hosts & {HOST, "0.0.0.0", "::"}:  # noqa: S104
            return (
                f"the server listens on port {port}, but has sent no HTTP response to {self.path} "
                f"yet. {UNSUPPORTED_PROTOCOL_HINT}"
            )
        message = f"nothing responds on {HOST}:{port}"
        if not addresses:
            return (
                f"{message} yet. A server that is still starting has to listen on PORT when it is "
                "up."
            )
        listening = (
            f"[{host}]:{listen_port}" if ":" in host else f"{host}:{listen_port}"
            for host, listen_port in addresses
        )
        message += f", but the server listens on {', '.join(listening)}"
        if hosts:
            return f"{message}. The server has to listen on the address {HOST} or 0.0.0.0."
        return f"{message}. The server has to listen on the port in FUNKER_SERVER_PORT and PORT."
