"""Proxies MCP messages between a stdio-only client, such as Claude Desktop, and an HTTP server.

Each request gets exactly one response with its id, unless the client cancels it. If the server
doesn't send that response, the proxy reports an error instead.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import json
import secrets
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from http.client import HTTPException, HTTPResponse
from typing import Any, NamedTuple
from urllib.error import URLError
from urllib.request import HTTPErrorProcessor, Request, build_opener

from funker.cli.exit_codes import UsageError
from funker.mcp import messages
from funker.mcp.error_codes import error_details
from funker.mcp.messages import Message, Refused
from funker.protocol.errors import ProtocolError, RouterUnavailable

#: How long the server may send nothing. The gateway sends a heartbeat every 5 seconds, but a web
#: app may not.
READ_TIMEOUT_S = 600
_SESSION_HEADER = "mcp-session-id"
#: How much of an unexpected response an error quotes.
_MAX_QUOTED_CHARS = 200
#: The statuses with which a proxy reports that it got no response from the server.
_UNREACHABLE_STATUSES = (502, 503, 504)

#: Passes a response on to the client.
Deliver = Callable[[dict[str, Any]], None]


class _Problem(NamedTuple):
    """Why a request has no response."""

    message: str
    #: Funker's error code.
    code: str
    retry_safe: bool = False

    def as_error(self) -> dict[str, Any]:
        data = error_details(self.code, retry_safe=self.retry_safe)
        return {"code": messages.INTERNAL_ERROR, "message": self.message, "data": data}


def proxy_stdio(environ: Mapping[str, str]) -> None:
    """Proxy until stdin closes."""
    url = environ.get("FUNKER_MCP_URL")
    token = environ.get("FUNKER_TOKEN")
    if not (url and token):
        hint = "`funker mcp NAME --for claude-desktop` prints the settings."
        raise UsageError("--stdio needs FUNKER_MCP_URL and FUNKER_TOKEN", hint=hint)
    bridge = _Bridge(url, token)
    for line in filter(bytes.strip, sys.stdin.buffer):
        bridge.on_line(line)


class _AnyStatus(HTTPErrorProcessor):
    """Returns errors and redirects as responses. Following a redirect would disclose the token."""

    def http_response(self, _request: Request, response: HTTPResponse) -> HTTPResponse:
        return response

    def https_response(self, _request: Request, response: HTTPResponse) -> HTTPResponse:
        return response


class _Bridge:
    def __init__(self, url: str, token: str) -> None:
        self._url = url
        self._opener = build_opener(_AnyStatus)
        self._headers = {
            "authorization": f"Bearer {token}",
            "content-type": "application/json",
            "accept": "application/json, text/event-stream",
        }
        # Replaced after `initialize`. Without a handshake, the gateway still needs it to cancel.
        self._session_headers = {_SESSION_HEADER: secrets.token_hex(16)}
        #: Guards stdout and `_pending_ids`.
        self._lock = threading.Lock()
        self._pending_ids: set[Any] = set()

    def on_line(self, line: bytes) -> None:
        """Forward a message or a batch from the client."""
        body = None
        try:
            body = messages.parse(line)
            batch = body if isinstance(body, list) else [body]
            sent = [messages.read(fields) for fields in batch]
        except Refused as refused:
            if isinstance(body, list):
                self._write(
                    [messages.envelope(fields).response(error=refused.error) for fields in body]
                )
            else:
                self._write(messages.envelope(body).response(error=refused.error))
            return
        with self._lock:
            for message in sent:
                if message.is_request:
                    self._pending_ids.add(message.id)
                elif message.method == "notifications/cancelled":
                    cancelled = messages.envelope({"id": message.params.get("requestId")})
                    self._pending_ids.discard(cancelled.id)
        forward = functools.partial(self._forward, line, sent, is_batch=isinstance(body, list))
        if any(message.is_request and message.method != "initialize" for message in sent):
            threading.Thread(target=forward, daemon=True).start()  # a slow call blocks no other
        else:  # the handshake has to arrive before the requests that follow it
            forward()

    def _forward(self, line: bytes, sent: list[Message], *, is_batch: bool) -> None:
        batch_responses: list[dict[str, Any]] = []
        deliver: Deliver = batch_responses.append if is_batch else self._write
        try:
            problem = self._post(line, Message() if is_batch else sent[0], deliver)
        except (OSError, HTTPException, ValueError, RecursionError) as error:
            reason = (
                f"can't forward the message to {self._url}: {error}. `funker up` starts the gateway"
            )
            is_unsent = isinstance(error, URLError)  # urllib wraps only the errors of sending
            problem = _Problem(reason, RouterUnavailable.code, retry_safe=is_unsent)
        for message in sent:
            if message.is_request and self._take_pending(message.id):
                print(f"funker mcp: {message.method}: {problem.message}", file=sys.stderr)
                deliver(message.response(error=problem.as_error()))
        if batch_responses:
            self._write(batch_responses)

    def _post(self, line: bytes, message: Message, deliver: Deliver) -> _Problem:
        """Send a message, and relay what returns. Return the error for unanswered requests."""
        is_handshake = message.method == "initialize"
        mirrored = messages.headers_for(message)
        headers = {
            **self._headers,
            **({} if is_handshake else self._session_headers),
            **{name: _header_value(value) for name, value in mirrored.items()},
        }
        request = Request(self._url, line, headers)  # noqa: S310
        with self._opener.open(request, timeout=READ_TIMEOUT_S) as response:
            if is_handshake:
                session = response.headers.get(_SESSION_HEADER)
                self._session_headers = {_SESSION_HEADER: session} if session else {}
            if response.headers.get_content_type() == "text/event-stream":
                for data in _event_data(response):
                    self._relay(data, message, deliver)
                reason = f"the event stream from {self._url} ended without a response"
                return _Problem(reason, RouterUnavailable.code)
            body = response.read()
            self._relay(body, message, deliver)
            if location := response.headers.get("location"):
                reason = f"{self._url} redirects to {location}. Put that URL in FUNKER_MCP_URL"
                return _Problem(reason, ProtocolError.code)
            quoted = " ".join(body.decode(errors="replace").split())[:_MAX_QUOTED_CHARS]
            reason = f"{self._url} responded with status {response.status}: {quoted or 'no body'}"
            return _Problem(reason, _code_of(response.status, body))

    def _relay(self, data: bytes, request: Message, deliver: Deliver) -> None:
        """Pass the JSON-RPC messages in `data` to the client, and ignore anything else."""
        try:
            body = messages.parse(data)
        except Refused:
            return
        for fields in body if isinstance(body, list) else [body]:
            if not isinstance(fields, dict) or fields.get("jsonrpc") != "2.0":
                continue
            if "method" in fields:
                self._write(fields)
                continue
            if not {"result", "error"} & fields.keys():
                continue
            if request.method == "initialize" and isinstance(fields.get("result"), dict):
                version = str(fields["result"].get("protocolVersion", ""))
                self._session_headers["mcp-protocol-version"] = version
            # A server that refuses a request before reading it doesn't know the id.
            is_refusal = "error" in fields and request.is_request
            id = request.id if is_refusal else messages.envelope(fields).id
            if self._take_pending(id):
                deliver({**fields, "id": id})

    def _take_pending(self, id: object) -> bool:
        """Return whether the client is waiting for this response, and mark it as sent."""
        with self._lock:
            is_pending = id in self._pending_ids
            self._pending_ids.discard(id)
        return is_pending

    def _write(self, message: object) -> None:
        line = json.dumps(message).encode() + b"\n"
        with self._lock:
            sys.stdout.buffer.write(line)
            sys.stdout.buffer.flush()


def _code_of(status: int, body: bytes) -> str:
    """Return the error code for a response that isn't JSON-RPC, such as a gateway's HTTP error."""
    with contextlib.suppress(Refused):
        match messages.parse(body):
            case {"error": str(code), "message": _, "hint": _}:
                return code
    return RouterUnavailable.code if status in _UNREACHABLE_STATUSES else ProtocolError.code


def _event_data(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the data of each complete server-sent event."""
    data: list[bytes] = []
    for line in lines:
        if line.startswith(b"data:"):
            data.append(line.removeprefix(b"data:"))
        elif data and not line.strip():
            yield b"".join(data)
            data = []


def _header_value(text: str) -> str:
    """Encode a mirrored value as MCP specifies, if a header can't hold it as it is."""
    if text.isascii() and text.isprintable() and text == text.strip():
        return text
    return f"=?base64?{base64.b64encode(text.encode(errors='replace')).decode()}?="
