"""Serializes HTTP/1.1 responses (RFC 9112). Pure."""

from __future__ import annotations

import functools
from http import HTTPStatus

from funker.gateway.http.parser import Head
from funker.gateway.http.types import SWITCHING_PROTOCOLS, Header

#: The start of every status line.
STATUS_LINE_PREFIX = b"HTTP/1.1 "


class ResponseSerializer:
    """Serializes the response to one request: `begin`, any number of `chunk`s, `end`.

    Header names must be lowercase, and hop-by-hop headers must already be removed.
    """

    __slots__ = (
        "_has_body",
        "_head",
        "_is_chunked",
        "_status_prefix",
        "is_close_delimited",
        "is_started",
        "keeps_alive",
    )

    def __init__(self, head: Head) -> None:
        self._head = head
        #: Whether the connection can carry another request after this response.
        self.keeps_alive = head.keeps_alive
        #: Whether only closing the connection marks the end of the body.
        self.is_close_delimited = False
        self.is_started = False
        self._is_chunked = False
        self._has_body = True
        # Empty if `probe` has already returned the start of the next status line.
        self._status_prefix = STATUS_LINE_PREFIX

    def interim(self, status: int, reason: bytes, headers: list[Header]) -> bytes:
        """Serialize an informational (1xx) response, such as 103 Early Hints."""
        if self._head.version == "1.0":
            return b""
        return self._serialize_head(status, reason, headers) + b"\r\n"

    def begin(
        self, status: int, headers: list[Header], *, date: bytes, reason: bytes = b""
    ) -> bytes:
        """Serialize the status line and headers. `date` is the default for the `Date` header."""
        self.is_started = True
        names = dict(headers)
        if status == 204:  # RFC 9110, 8.6
            headers = [header for header in headers if header[0] != b"content-length"]
        if b"date" not in names:
            headers = [(b"date", date), *headers]
        lines = self._serialize_head(status, reason, headers)
        if status == SWITCHING_PROTOCOLS:
            lines += b"connection: upgrade\r\n"
            if b"upgrade" not in names:
                lines += b"upgrade: " + self._head.upgrade + b"\r\n"
            return lines + b"\r\n"
        self._has_body = status not in (204, 304) and self._head.method != "HEAD"
        if self._has_body and b"content-length" not in names:
            self._is_chunked = self._head.version != "1.0"
            self.is_close_delimited = not self._is_chunked
            if self._is_chunked:
                lines += b"transfer-encoding: chunked\r\n"
        return lines + (b"\r\n" if self.keeps_alive else b"connection: close\r\n\r\n")

    def chunk(self, data: bytes) -> bytes:
        """Serialize a chunk of the body. After an upgrade, the bytes pass unchanged."""
        if not self._has_body or not data:
            return b""
        return b"%x\r\n%b\r\n" % (len(data), data) if self._is_chunked else data

    def end(self) -> bytes:
        return b"0\r\n\r\n" if self._is_chunked else b""

    def probe(self) -> bytes:
        """Return bytes that can be sent early without corrupting the response.

        Writing them reveals whether the client is still connected. They are the start of the status
        line, or a leading zero of the next chunk size.
        """
        if not self.is_started:
            probe = self._status_prefix
            self._status_prefix = b""
            return probe
        return b"0" if self._is_chunked else b""

    def _serialize_head(self, status: int, reason: bytes, headers: list[Header]) -> bytes:
        prefix = self._status_prefix
        self._status_prefix = STATUS_LINE_PREFIX
        lines = [b"%b%d %b" % (prefix, status, reason or _reason(status))]
        lines += map(b": ".join, headers)
        return b"\r\n".join(lines) + b"\r\n"


@functools.cache
def _reason(status: int) -> bytes:
    try:
        return HTTPStatus(status).phrase.encode()
    except ValueError:
        return b""
