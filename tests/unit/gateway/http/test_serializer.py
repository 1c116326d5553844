"""Serializing HTTP responses according to RFC 9112."""

from __future__ import annotations

import pytest

from funker.gateway.http.parser import Head
from funker.gateway.http.serializer import ResponseSerializer

GET, HEAD = Head("GET"), Head("HEAD")
CLOSING = Head("GET", keeps_alive=False)
HTTP_1_0 = Head("GET", version="1.0", keeps_alive=False)
WEBSOCKET = Head("GET", keeps_alive=False, upgrade=b"websocket")

LENGTH = [(b"content-length", b"12")]
BODY = b"hello, world"
CHUNKS = b"1\r\nh\r\nb\r\nello, world\r\n0\r\n\r\n"
OK, DATE = b"HTTP/1.1 200 OK", b"date: today"
SIZED, CHUNKED, CLOSE = b"content-length: 12", b"transfer-encoding: chunked", b"connection: close"


def response(framing: ResponseSerializer, status: int, headers: list, **options: bytes) -> bytes:
    """Return a whole response. Its body is `BODY`, in parts of which one is empty."""
    head = framing.begin(status, headers, date=b"today", **options)
    return head + b"".join(map(framing.chunk, (BODY[:1], b"", BODY[1:]))) + framing.end()


@pytest.mark.parametrize(
    ("case", "head", "status", "headers", "lines", "body"),
    [
        ("a length", GET, 200, LENGTH, [OK, DATE, SIZED], BODY),
        ("no length", GET, 200, [], [OK, DATE, CHUNKED], CHUNKS),
        ("the last response", CLOSING, 200, [], [OK, DATE, CHUNKED, CLOSE], CHUNKS),
        ("HTTP/1.0 with a length", HTTP_1_0, 200, LENGTH, [OK, DATE, SIZED, CLOSE], BODY),
        ("HTTP/1.0 without a length", HTTP_1_0, 200, [], [OK, DATE, CLOSE], BODY),
        ("HEAD with a length", HEAD, 200, LENGTH, [OK, DATE, SIZED], b""),
        ("HEAD without a length", HEAD, 200, [], [OK, DATE], b""),
        ("204 drops its length", GET, 204, LENGTH, [b"HTTP/1.1 204 No Content", DATE], b""),
        ("204 without a length", GET, 204, [], [b"HTTP/1.1 204 No Content", DATE], b""),
        ("304 with a length", GET, 304, LENGTH, [b"HTTP/1.1 304 Not Modified", DATE, SIZED], b""),
        ("304 without a length", GET, 304, [], [b"HTTP/1.1 304 Not Modified", DATE], b""),
        ("an unknown status", GET, 599, LENGTH, [b"HTTP/1.1 599 ", DATE, SIZED], BODY),
        ("the server's date", GET, 200, [(b"date", b"1"), *LENGTH], [OK, b"date: 1", SIZED], BODY),
        (
            "a WebSocket",
            WEBSOCKET,
            101,
            [],
            [
                b"HTTP/1.1 101 Switching Protocols",
                DATE,
                b"connection: upgrade",
                b"upgrade: websocket",
            ],
            BODY,
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_client_can_tell_where_a_response_ends(case, head, status, headers, lines, body):
    framing = ResponseSerializer(head)
    assert response(framing, status, headers) == b"\r\n".join([*lines, b"", body])
    assert framing.is_close_delimited is (case == "HTTP/1.0 without a length")


def test_the_reason_phrase_of_the_server_is_kept():
    sent = response(ResponseSerializer(GET), 200, LENGTH, reason=b"Fine")
    assert sent.startswith(b"HTTP/1.1 200 Fine\r\n")


@pytest.mark.parametrize(
    ("head", "expected"), [(GET, b"HTTP/1.1 103 Hints\r\nlink: </a>\r\n\r\n"), (HTTP_1_0, b"")]
)
def test_only_http_1_1_gets_interim_responses(head, expected):
    framing = ResponseSerializer(head)
    assert framing.interim(103, b"Hints", [(b"link", b"</a>")]) == expected
    assert not framing.is_started
    assert response(framing, 200, []) == response(ResponseSerializer(head), 200, [])


def test_a_probe_before_the_head_sends_its_first_bytes_once():
    framing = ResponseSerializer(GET)
    assert [framing.probe(), framing.probe()] == [b"HTTP/1.1 ", b""]
    assert framing.interim(100, b"", []) == b"100 Continue\r\n\r\n"
    assert framing.probe() + response(framing, 200, []) == response(
        ResponseSerializer(GET), 200, []
    )


@pytest.mark.parametrize(("headers", "expected"), [([], b"01\r\na\r\n"), (LENGTH, b"a")])
def test_a_probe_within_the_body_only_pads_the_size_of_a_chunk(headers, expected):
    framing = ResponseSerializer(GET)
    framing.begin(200, headers, date=b"today")
    assert framing.probe() + framing.chunk(b"a") == expected
