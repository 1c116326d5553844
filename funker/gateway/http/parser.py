"""Parses HTTP/1.1 requests (RFC 9112) from the bytes of a connection. Pure.

The result doesn't depend on how the bytes are split into reads.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from string import printable
from typing import NamedTuple, Protocol
from urllib.parse import quote

import httptools

from funker.gateway.http.types import Header

#: Timeout for a request's headers, and for each `MIN_BODY_PROGRESS_BYTES` of its body.
READ_TIMEOUT_S = 30.0
#: Body bytes that must arrive to restart `READ_TIMEOUT_S`. This stops slow-POST attacks.
MIN_BODY_PROGRESS_BYTES = 16 * 1024
#: Size limit of a request's URL and headers, and of chunk extensions and trailers.
MAX_HEAD_BYTES = 64 * 1024

#: Length limit of a method. The longest registered one has 17 bytes.
MAX_METHOD_BYTES = 32

#: Request lines that httptools can parse unchanged. It supports only a fixed list of methods, but
#: a method may be any token (RFC 9110, 9.1). Others are parsed as `_PLACEHOLDER_METHOD`.
_COMMON_METHODS = (b"GET ", b"POST ", b"PUT ", b"DELETE ", b"HEAD ", b"PATCH ", b"CONNECT ")
_PLACEHOLDER_METHOD = b"POST"
_match_token = re.compile(rb"[-!#$%&'*+.^_`|~\w]*").match
#: The first byte that a TLS client sends.
_TLS_HANDSHAKE = b"\x16"
#: Ends the headers, and a chunked body.
_EMPTY_LINE = b"\r\n\r\n"
#: Prefixes of the `Upgrade` protocols that are ignored. They carry further HTTP requests, which
#: would bypass the gateway's checks.
_IGNORED_UPGRADES = (b"h2", b"http/", b"tls/")
_FRAMING_HEADERS = frozenset((b"content-length", b"host", b"transfer-encoding", b"upgrade"))

#: Matches a host name or IP address, with an optional port.
_is_host = re.compile(rb"(?:[\w.~%!$&'()*+,;=-]*|\[[\da-fA-F:.]+\])(?::\d*)?").fullmatch
#: Matches an absolute-form request target. The groups are the authority and the remainder.
_match_absolute_url = re.compile(rb"https?://([^/?#]*)(.*)", re.IGNORECASE | re.DOTALL).fullmatch


class Head(NamedTuple):
    """A request line and its headers. Header names are lowercase."""

    method: str
    path: bytes = b"/"
    query: bytes = b""
    headers: Sequence[Header] = ()
    #: The IP address of the connection's peer.
    client: str = ""
    version: str = "1.1"
    #: Whether the connection is persistent, so that another request may follow.
    keeps_alive: bool = True
    #: The protocols to which the client asks to upgrade, such as `websocket`. Empty for none.
    upgrade: bytes = b""
    #: The request target as sent, in origin form or `*`. Unlike `query`, it shows an empty query.
    target: bytes = b""


class Refusal(Exception):
    """Raised for a malformed or stalled request. The connection can't carry further requests."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class ParserCallbacks(Protocol):
    """Receives the events of a `RequestParser`."""

    def on_head(self, head: Head) -> None: ...
    def on_body(self, data: bytes) -> None:
        """Called with a chunk of the body, or with raw bytes that follow an upgrade request."""

    def on_complete(self) -> None: ...


class RequestParser:
    """Parses the requests of one connection. Times are in seconds."""

    __deletable__ = ("_callbacks", "_parser")  # for mypyc

    def __init__(self, callbacks: ParserCallbacks, client: str, now: float) -> None:
        self._callbacks = callbacks
        self._client = client
        self._parser = httptools.HttpRequestParser(self)
        #: Whether the last request that the connection can carry is complete.
        self.is_finished = False
        # Whether an upgrade was requested, so that further bytes aren't parsed.
        self._is_upgraded = False
        # Whether the current request asks for an upgrade to an unsupported protocol.
        self._is_unsupported_upgrade = False
        self._keeps_alive = True
        # Whether a request has begun.
        self._has_begun = False
        # Whether its request line is incomplete.
        self._in_request_line = False
        # The start of a method whose end hasn't arrived yet.
        self._partial_method = b""
        # The current request's method, if httptools got a placeholder instead.
        self._uncommon_method = b""
        # Bytes still missing from a body with a `Content-Length`.
        self._body_remaining = 0
        self._url = b""
        self._headers: list[Header] = []
        # The headers that affect routing and framing.
        self._framing_headers: list[Header] = []
        # Bytes received since the last body byte.
        self._head_size = 0
        # Body bytes received since `_deadline` was set.
        self._body_size = 0
        self._now = now
        # When more of the request must have arrived. Infinite between requests.
        self._deadline = now + READ_TIMEOUT_S

    @property
    def is_idle(self) -> bool:
        """Whether the connection is between two requests."""
        return self._deadline == math.inf

    def feed(self, data: bytes, now: float) -> None:
        """Parse the next bytes. Raises `Refusal`."""
        self._now = now
        start = 0
        while start < len(data) and not (self._is_upgraded or self.is_finished):
            end = self._segment_end(data, start)
            segment = self._with_parsable_request_line(data[start:end])
            if self.is_idle and (segment or self._partial_method):
                self._deadline = now + READ_TIMEOUT_S
            self._head_size += end - start
            self._parse(segment)
            if self._head_size > 2 * MAX_HEAD_BYTES:  # `on_headers_complete` counts exactly
                raise self._too_large()
            start = end
        if self._is_upgraded and start < len(data):
            self._callbacks.on_body(data[start:])

    def check_timeout(self, now: float, *, is_reading: bool) -> None:
        """Raise `Refusal` if the client is too slow. Time with reading paused doesn't count."""
        if self.is_idle or self._is_upgraded:
            return
        if not is_reading:
            self._deadline = now + READ_TIMEOUT_S
        elif now > self._deadline:
            message = f"The request timed out: too little of it arrived in {READ_TIMEOUT_S:.0f} s."
            raise Refusal(408, message)

    def close(self) -> None:
        """Break the reference cycles with the callbacks and httptools. Don't `feed` afterwards."""
        del self._callbacks, self._parser

    def _segment_end(self, data: bytes, start: int) -> int:
        """Return the next offset at which a request may end.

        httptools doesn't report offsets, so each request has to begin a separate call of `_parse`.
        """
        if self._body_remaining:
            return min(start + self._body_remaining, len(data))
        search_from = start
        if start < len(_EMPTY_LINE):  # the empty line may have begun in the previous read
            if data.startswith((b"\n", b"\r\n"), start):
                return data.index(b"\n", start) + 1
            search_from = max(start - len(_EMPTY_LINE) + 1, 0)
        offset = data.find(_EMPTY_LINE, search_from)
        return len(data) if offset < 0 else offset + len(_EMPTY_LINE)

    def _parse(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            rest = data[upgrade.args[0] :]
            if self._is_unsupported_upgrade:
                self._ignore_upgrade(rest)
            elif rest:
                self._callbacks.on_body(rest)
        except httptools.HttpParserCallbackError as error:
            raise (error.__context__ or error) from None
        except httptools.HttpParserError as error:
            if self.is_finished:  # these bytes follow the last request
                return
            raise Refusal(400, f"The request is not valid HTTP: {error}.") from None

    def _ignore_upgrade(self, rest: bytes) -> None:
        """Parse the request again without its `Upgrade` header.

        httptools treats everything after the headers as the new protocol, including the body.
        """
        self._is_unsupported_upgrade = False
        headers = [header for header in self._headers if header[0] != b"upgrade"]
        version = self._parser.get_http_version().encode()
        lines = [b"%b %b HTTP/%b" % (self._parser.get_method(), self._url, version)]
        lines += [b"%b: %b" % header for header in headers]
        self._parser = httptools.HttpRequestParser(self)
        self._parse(b"\r\n".join([*lines, b"", rest]))

    def _with_parsable_request_line(self, data: bytes) -> bytes:
        """Replace an uncommon method, and percent-encode non-ASCII bytes in the request line.

        `curl` sends a URL as typed, but httptools accepts only ASCII.
        """
        if not self._has_begun:
            self._uncommon_method = b""
            if self._partial_method or not data.startswith(_COMMON_METHODS):
                data = self._with_common_method((self._partial_method + data).lstrip(b"\r\n"))
        elif not self._in_request_line:
            return data
        length = data.find(b"\n") + 1
        self._in_request_line = not length
        line = data[: length or None]
        return data if line.isascii() else quote(line, printable).encode() + data[len(line) :]

    def _with_common_method(self, data: bytes) -> bytes:
        """Return a request's first bytes for httptools, or none while the method is incomplete."""
        token = _match_token(data)
        method = token[0] if token else b""
        rest = data[len(method) :]
        if len(method) > MAX_METHOD_BYTES:
            raise Refusal(501, f"The method has more than {MAX_METHOD_BYTES} bytes.")
        self._partial_method = b"" if rest else method
        if not rest:
            return b""
        if data.startswith(_TLS_HANDSHAKE):
            raise Refusal(400, "This port doesn't speak TLS. Use http://, not https://.")
        if not (method and rest.startswith(b" ")):
            raise Refusal(400, "The request is not valid HTTP: it doesn't begin with a method.")
        if method == b"PRI":  # the connection preface of HTTP/2
            raise Refusal(505, "Use HTTP/1.1. This port supports neither HTTP/2 nor gRPC.")
        if data.startswith(_COMMON_METHODS):
            return data
        self._uncommon_method = method
        return _PLACEHOLDER_METHOD + rest

    # httptools callbacks

    def on_message_begin(self) -> None:
        self._has_begun = True
        self._url = b""
        self._headers = []
        self._framing_headers = []

    def on_url(self, url: bytes) -> None:
        self._url += url
        if len(self._url) > MAX_HEAD_BYTES:
            raise Refusal(414, f"The URL has more than {MAX_HEAD_BYTES} bytes.")

    def on_header(self, name: bytes, value: bytes) -> None:
        """Record a header. Also called for trailers, which are ignored."""
        name = name.lower()
        value = value.rstrip(b" \t")
        self._headers.append((name, value))
        if name in _FRAMING_HEADERS:
            self._framing_headers.append((name, value))

    def on_headers_complete(self) -> None:
        method = self._uncommon_method or self._parser.get_method()
        version = self._parser.get_http_version()
        path = self._url
        headers = self._headers
        if (
            self._head_size > MAX_HEAD_BYTES
            and sum([len(n) + len(v) for n, v in headers]) > MAX_HEAD_BYTES
        ):
            raise self._too_large()
        self._validate_head(version)
        upgrade = b""
        if self._parser.should_upgrade():
            if method == b"CONNECT":
                raise Refusal(400, "CONNECT is not supported.")
            upgrade = b"" if version == "1.0" else self._upgrade_protocols()
            if not upgrade:
                self._is_unsupported_upgrade = True
                return
            self._is_upgraded = True
        if not path.startswith(b"/") and path != b"*":
            if not ((url := _match_absolute_url(path)) and _is_host(url[1])):
                raise Refusal(400, "The request target must be a path or an absolute URL.")
            headers = [(b"host", url[1]), *(header for header in headers if header[0] != b"host")]
            path = url[2]
        target = path.partition(b"#")[0]
        path, _, query = target.partition(b"?")
        for name, value in self._framing_headers:
            if name == b"content-length":
                self._body_remaining = int(value.lstrip(b"0") or b"0")  # validated by httptools
        self._headers = []
        self._head_size = 0
        self._body_size = 0
        self._deadline = self._now + READ_TIMEOUT_S
        self._keeps_alive = version != "1.0" and self._parser.should_keep_alive() and not upgrade
        request_line = method.decode(), path.lstrip(b"*") or b"/", query
        rest = headers, self._client, version, self._keeps_alive, upgrade, target
        self._callbacks.on_head(Head._make(request_line + rest))  # keywords take twice as long

    def on_body(self, data: bytes) -> None:
        self._head_size = 0
        self._body_size += len(data)
        if self._body_remaining:
            self._body_remaining -= len(data)
        if self._body_size >= MIN_BODY_PROGRESS_BYTES:
            self._body_size = 0
            self._deadline = self._now + READ_TIMEOUT_S
        self._callbacks.on_body(data)

    def on_message_complete(self) -> None:
        if self._is_unsupported_upgrade:
            return
        self._head_size = 0
        self._deadline = math.inf
        self._has_begun = False
        self.is_finished = not self._keeps_alive
        self._callbacks.on_complete()

    def _upgrade_protocols(self) -> bytes:
        """Return the requested protocols that can be tunnelled. None can if there is a body."""
        protocols = []
        for name, value in self._framing_headers:
            if name == b"transfer-encoding" or (name == b"content-length" and value.strip(b"0")):
                return b""
            if name == b"upgrade":
                protocols += [protocol.strip() for protocol in value.split(b",")]
        return b", ".join(
            name for name in protocols if name and not name.lower().startswith(_IGNORED_UPGRADES)
        )

    def _validate_head(self, version: str) -> None:
        """Raise `Refusal` for an unsupported version, or an ambiguous host or message length."""
        hosts = [value for name, value in self._framing_headers if name == b"host"]
        if version not in ("1.0", "1.1"):
            raise Refusal(505, "Use HTTP/1.1.")
        if len(hosts) > 1 or (not hosts and version == "1.1"):
            raise Refusal(400, f"The request has {len(hosts)} Host headers instead of one.")
        if hosts and not _is_host(hosts[0]):
            raise Refusal(400, "The Host header is not a valid host name.")
        for name, value in self._framing_headers:
            if name == b"transfer-encoding" and value.lower() != b"chunked":
                raise Refusal(501, "The only supported Transfer-Encoding is chunked.")
            if name == b"transfer-encoding" and version == "1.0":
                raise Refusal(400, "HTTP/1.0 doesn't support Transfer-Encoding.")

    def _too_large(self) -> Refusal:
        message = f"The headers have more than {MAX_HEAD_BYTES} bytes."
        return Refusal(431, message)
