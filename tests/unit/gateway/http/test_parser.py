"""Parsing HTTP requests according to RFC 9112, with the input split into chunks of every size."""

from __future__ import annotations

import pytest

from funker.gateway.http.parser import (
    MAX_HEAD_BYTES,
    MIN_BODY_PROGRESS_BYTES,
    READ_TIMEOUT_S,
    Head,
    Refusal,
    RequestParser,
)

GET = b"GET / HTTP/1.1\r\nHost: a\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
LIST = "LIST /é HTTP/1.1\r\nHost: a\r\n\r\n".encode()
WEBSOCKET = GET + b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"


class RequestRecorder:
    """Records each request's first line and body. A dot marks a complete request."""

    def __init__(self) -> None:
        self.text = ""
        self.heads: list[Head] = []

    def on_head(self, head: Head) -> None:
        self.heads.append(head)
        query = b"?" + head.query if head.query else b""
        self.text += f"{head.method} {(head.path + query).decode()} "

    def on_body(self, data: bytes) -> None:
        self.text += data.decode()

    def on_complete(self) -> None:
        self.text += "."


def read(data: bytes, size: int) -> RequestRecorder:
    recorder = RequestRecorder()
    parser = RequestParser(recorder, "", 0)
    try:
        for at in range(0, len(data), size):
            parser.feed(data[at : at + size], 0)
    except Refusal as refusal:
        recorder.text += str(refusal.status)
    return recorder


@pytest.mark.parametrize(
    ("rule", "data", "expected"),
    [
        ("2.2: empty lines may come first", b"\r\n" + GET + b"\r\n", "GET / ."),
        ("2.2: a bare CR is invalid", GET + b"A: b\rc\r\n\r\n", "400"),
        ("2.2: a bare LF may be refused", GET + b"A: b\nB: c\r\n\r\n", "400"),
        ("2.2: no space before the first header", b"GET / HTTP/1.1\r\n Host: a\r\n\r\n", "400"),
        ("2.3: other versions", b"GET / HTTP/2.0\r\nHost: a\r\n\r\n", "505"),
        ("3: TLS is no request", b"\x16\x03\x01\x02\x00", "400"),
        ("3: HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "505"),
        ("3: a method that is too long", b"A" * 33, "501"),
        ("3.1: a method is a token", b"A(B / HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
        ("3.1: methods have a case", b"get / HTTP/1.1\r\nHost: a\r\n\r\n", "get / ."),
        (
            "3.1: any method, after any request",
            (LIST + GET + b"\r\n") * 2,
            "LIST /%C3%A9 .GET / ." * 2,
        ),
        (
            "3.1: any method, after a body",
            POST + b"Content-Length: 6\r\n\r\n\r\n\r\nA " + LIST,
            "POST / \r\n\r\nA .LIST /%C3%A9 .",
        ),
        (
            "3.1: any method, after chunks",
            CHUNKED + b"6\r\n\r\n\r\nA \r\n0\r\nB: c\r\n\r\n\r\n" + LIST,
            "POST / \r\n\r\nA .LIST /%C3%A9 .",
        ),
        ("3.1: WebDAV", b"PROPFIND /a HTTP/1.1\r\nHost: a\r\n\r\n", "PROPFIND /a ."),
        ("3.2: no space in a URL", b"GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
        ("3.2: no Host", b"GET / HTTP/1.1\r\n\r\n", "400"),
        ("3.2: HTTP/1.0 needs no Host", b"GET / HTTP/1.0\r\n\r\n", "GET / ."),
        ("3.2: two Hosts", GET + b"Host: b\r\n\r\n", "400"),
        ("3.2: an invalid Host", b"GET / HTTP/1.1\r\nHost: a/b\r\n\r\n", "400"),
        ("3.2.1: a query", b"GET /a?b=c?d#e HTTP/1.1\r\nHost: a\r\n\r\n", "GET /a?b=c?d ."),
        ("3.2.1: as typed", "GET /é HTTP/1.1\r\nHost: a\r\n\r\n".encode(), "GET /%C3%A9 ."),
        ("3.2.2: a whole URL", b"GET http://b/c?d HTTP/1.1\r\nHost: a\r\n\r\n", "GET /c?d ."),
        ("3.2.2: without a path", b"GET http://b?d HTTP/1.1\r\nHost: a\r\n\r\n", "GET /?d ."),
        ("3.2.2: with a user", b"GET http://u@b/ HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
        ("3.2.2: another scheme", b"GET ftp://b/ HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
        ("3.2.3: CONNECT", b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
        ("3.2.4: the server as a whole", b"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", "OPTIONS / ."),
        ("5.1: no space before the colon", GET + b"A : b\r\n\r\n", "400"),
        ("5.2: no folded lines", GET + b"A: b\r\n c\r\n\r\n", "400"),
        ("6.1: unknown codings", POST + b"Transfer-Encoding: gzip, chunked\r\n\r\n", "501"),
        ("6.1: HTTP/1.0", b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", "400"),
        ("6.1: a length and chunks", CHUNKED[:-2] + b"Content-Length: 1\r\n\r\n", "400"),
        (
            "6.3: a length",
            POST + b"Content-Length: 2\r\n\r\nab" + GET + b"\r\n",
            "POST / ab.GET / .",
        ),
        ("6.3: no length, no body", POST + b"\r\n" + GET + b"\r\n", "POST / .GET / ."),
        ("6.3: two lengths", POST + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\n", "400"),
        ("6.3: a length with a sign", POST + b"Content-Length: +1\r\n\r\na", "400"),
        ("7.1: chunks", CHUNKED + b"1\r\na\r\nA\r\n0123456789\r\n0\r\n\r\n", "POST / a0123456789."),
        ("7.1: an invalid size", CHUNKED + b"x\r\n", "POST / 400"),
        ("7.1: a size that overflows", CHUNKED + b"1" + b"0" * 16 + b"\r\n", "POST / 400"),
        ("7.1: a chunk above its size", CHUNKED + b"1\r\nab\r\n", "POST / a400"),
        ("7.1.1: extensions", CHUNKED + b"1;b=c\r\na\r\n0\r\n\r\n", "POST / a."),
        ("8: an incomplete body", POST + b"Content-Length: 2\r\n\r\na", "POST / a"),
        ("9.3: HTTP/1.0 ends", b"GET / HTTP/1.0\r\n\r\n" + GET + b"\r\n", "GET / ."),
        ("9.6: nothing after close", GET + b"Connection: close\r\n\r\n" + GET + b"\r\n", "GET / ."),
        ("RFC 9110, 7.8: bytes of a WebSocket", WEBSOCKET + b"no HTTP", "GET / .no HTTP"),
        (
            "RFC 9110, 7.8: any protocol, with any method",
            POST + b"Connection: upgrade\r\nUpgrade: SPDY/3.1\r\nContent-Length: 0\r\n\r\nno HTTP",
            "POST / .no HTTP",
        ),
        (
            "RFC 9110, 7.8: protocols that carry requests are ignored",
            GET + b"Connection: upgrade\r\nUpgrade: TLS/1.2, h2c\r\n\r\n" + LIST,
            "GET / .LIST /%C3%A9 .",
        ),
        (
            "RFC 9110, 7.8: offers with a body are ignored",
            POST
            + b"Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 1\r\n\r\na"
            + GET
            + b"\r\n",
            "POST / a.GET / .",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) and ": " in value else "",
)
def test_bytes_give_the_same_requests_in_pieces_of_every_size(rule, data, expected):
    assert {read(data, size).text for size in range(1, len(data) + 1)} == {expected}


@pytest.mark.parametrize("size", [1000, MAX_HEAD_BYTES, 4 * MAX_HEAD_BYTES])
@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"GET /" + b"a" * MAX_HEAD_BYTES + b" HTTP/1.1\r\n", "414"),
        (GET + b"A: " + b"a" * MAX_HEAD_BYTES + b"\r\n\r\n", "431"),
        (GET + b"A: " + b"a" * (MAX_HEAD_BYTES - 99) + b"\r\n\r\n", "GET / ."),
        (GET + b"A: " + b"a" * 3 * MAX_HEAD_BYTES, "431"),
        (CHUNKED + b"0\r\nA: " + b"a" * 9 * MAX_HEAD_BYTES, "POST / 431"),
    ],
    ids=["URL", "header", "just fits", "endless header", "endless trailer"],
)
def test_the_size_of_the_head_and_of_trailers_is_limited(data, expected, size):
    assert read(data, size).text == expected


def test_trailers_are_no_headers():
    """RFC 9110, 6.5.1. A client could otherwise set headers that only a trusted proxy may set."""
    trailer = b"0\r\nX-Forwarded-For: 9.9.9.9\r\n\r\n"
    first, second = read(CHUNKED + trailer + GET + b"\r\n", 999).heads
    assert b"x-forwarded-for" not in dict([*first.headers, *second.headers])


def test_the_host_in_a_url_counts():
    """RFC 9112, 3.2.2."""
    (head,) = read(b"GET http://b:1/ HTTP/1.1\r\nHost: a\r\n\r\n", 999).heads
    assert head.headers == [(b"host", b"b:1")]


def test_the_body_timeout_applies_only_without_progress_while_the_gateway_reads():
    parser = RequestParser(RequestRecorder(), "", 0)
    parser.feed(POST + b"Content-Length: 999999\r\n\r\n", 0)
    parser.feed(bytes(MIN_BODY_PROGRESS_BYTES), READ_TIMEOUT_S)
    parser.check_timeout(2 * READ_TIMEOUT_S, is_reading=True)
    parser.check_timeout(9 * READ_TIMEOUT_S, is_reading=False)
    parser.feed(b"a", 10 * READ_TIMEOUT_S)
    with pytest.raises(Refusal) as refused:
        parser.check_timeout(10 * READ_TIMEOUT_S + 1, is_reading=True)
    assert refused.value.status == 408


@pytest.mark.parametrize(
    ("arrivals", "deadline"),
    [
        ([], READ_TIMEOUT_S),
        ([(10, GET)], READ_TIMEOUT_S),
        ([(0, GET + b"\r\n"), (500, GET), (510, b"A: b\r\n")], 500 + READ_TIMEOUT_S),
        ([(20, CHUNKED)], 20 + READ_TIMEOUT_S),
        (
            [
                (0, CHUNKED + b"FFFFF\r\n"),
                *((at, bytes(MIN_BODY_PROGRESS_BYTES // 2)) for at in (10, 20, 25)),
            ],
            20 + READ_TIMEOUT_S,
        ),
    ],
    ids=["silence", "first head", "later head", "no body", "body in small pieces"],
)
def test_a_slow_request_is_refused_after_the_read_timeout(arrivals, deadline):
    parser = RequestParser(RequestRecorder(), "", 0)
    for at, data in arrivals:
        parser.feed(data, at)
    parser.check_timeout(deadline, is_reading=True)
    with pytest.raises(Refusal, match="timed out: too little of it arrived"):
        parser.check_timeout(deadline + 1, is_reading=True)


@pytest.mark.parametrize(
    ("data", "version", "keeps_alive", "upgrade"),
    [
        (GET + b"\r\n", "1.1", True, b""),
        (GET + b"Connection: close\r\n\r\n", "1.1", False, b""),
        (b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", "1.0", False, b""),
        (WEBSOCKET, "1.1", False, b"websocket"),
        (WEBSOCKET.replace(b"GET", b"POST"), "1.1", False, b"websocket"),  # as in `docker exec`
        (WEBSOCKET.replace(b"websocket", b"h2c"), "1.1", True, b""),
    ],
)
def test_a_head_has_the_version_keep_alive_and_upgrade(data, version, keeps_alive, upgrade):
    (head,) = read(data, len(data)).heads
    assert (head.version, head.keeps_alive, head.upgrade) == (version, keeps_alive, upgrade)


def test_only_urls_are_escaped_and_only_spaces_around_a_value_are_dropped():
    request = "GET /é HTTP/1.1\r\nHost: a\r\nName: \t Zoé X \t\r\n\r\n".encode()
    assert {dict(read(request, size).heads[0].headers)[b"name"] for size in (1, 7, 99)} == {
        "Zoé X".encode()
    }
    assert read(2 * request, 1).text == 2 * "GET /%C3%A9 ."
