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


def response(serializer: ResponseSerializer, status: int, headers: list, **options: bytes) -> bytes:
    """Return a complete response. Its body is `BODY`, in chunks of which one is empty."""
    head = serializer.begin(status, headers, date=b"today", **options)
    return head + b"".join(map(serializer.chunk, (BODY[:1], b"", BODY[1:]))) + serializer.end()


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
def test_a_response_is_framed_by_length_chunks_or_closing_the_connection(
    case, head, status, headers, lines, body
):
    serializer = ResponseSerializer(head)
    assert response(serializer, status, headers) == b"\r\n".join([*lines, b"", body])
    assert serializer.is_close_delimited is (case == "HTTP/1.0 without a length")


def test_the_reason_phrase_of_the_server_is_kept():
    sent = response(ResponseSerializer(GET), 200, LENGTH, reason=b"Fine")
    assert sent.startswith(b"HTTP/1.1 200 Fine\r\n")


@pytest.mark.parametrize(
    ("head", "expected"), [(GET, b"HTTP/1.1 103 Hints\r\nlink: </a>\r\n\r\n"), (HTTP_1_0, b"")]
)
def test_only_http_1_1_gets_interim_responses(head, expected):
    serializer = ResponseSerializer(head)
    assert serializer.interim(103, b"Hints", [(b"link", b"</a>")]) == expected
    assert not serializer.is_started
    assert response(serializer, 200, []) == response(ResponseSerializer(head), 200, [])


def test_a_probe_before_the_head_sends_its_first_bytes_once():
    serializer = ResponseSerializer(GET)
    assert [serializer.probe(), serializer.probe()] == [b"HTTP/1.1 ", b""]
    assert serializer.interim(100, b"", []) == b"100 Continue\r\n\r\n"
    assert serializer.probe() + response(serializer, 200, []) == response(
        ResponseSerializer(GET), 200, []
    )


@pytest.mark.parametrize(("headers", "expected"), [([], b"01\r\na\r\n"), (LENGTH, b"a")])
def test_a_probe_within_the_body_only_pads_the_size_of_a_chunk(headers, expected):
    serializer = ResponseSerializer(GET)
    serializer.begin(200, headers, date=b"today")
    assert serializer.probe() + serializer.chunk(b"a") == expected
