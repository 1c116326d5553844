"""RFC 9112's rules for responses and connections, with raw bytes at both ends of a gateway."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator
from urllib.parse import quote

import pytest

from tests.integration.client.conftest import RouterProcess
from tests.integration.gateway.conftest import (
    Gateway,
    send_catalogue,
    wait_until_proxied,
    web_settings,
)
from tests.waiting import SHORT_TIMEOUT_S

OK = b"HTTP/1.1 200 OK\r\n"
TWO_BYTE_RESPONSE = OK + b"content-length: 2\r\n\r\nok"
CHUNKED = OK + b"transfer-encoding: chunked\r\n"
CLOSE = b"connection: close\r\n\r\n"
BAD_GATEWAY = b"HTTP/1.1 502 Bad Gateway"
#: Headers that the gateway adds to every response.
GATEWAY_HEADERS = re.compile(rb"(date|x-[-\w]+|content-security-policy): .*\r\n")
CHUNK = re.compile(rb"(?<=\r\n)[1-9a-f]\r\n(\w+)\r\n")


@pytest.fixture(scope="module")
def gateway(tmp_path_factory, shared_environment, start_module_replica) -> Iterator[Gateway]:
    directory = tmp_path_factory.mktemp("hub")
    router = RouterProcess(directory, shared_environment, f"ipc://{directory}/router")
    router.start()
    send_catalogue(router, web={}, parts={})
    key = {"FUNKER_KEY_FILE": str(router.client_file)}
    start_module_replica("", name="web", **key, **web_settings())
    start_module_replica(
        "def handle():\n yield 'a'\n yield 'b'", name="parts", **key, FUNKER_ISOLATION="none"
    )
    gateway = Gateway({**shared_environment, **key, "FUNKER_GATEWAY_PROCESSES": "1"})
    wait_until_proxied(gateway)
    yield gateway
    gateway.stop()
    router.stop()


def connect(gateway: Gateway) -> socket.socket:
    return socket.create_connection(("127.0.0.1", gateway.port), timeout=SHORT_TIMEOUT_S)


def received(client: socket.socket) -> bytes:
    """Return all until the connection ends, without own headers, and with chunks joined."""
    data = GATEWAY_HEADERS.sub(b"", b"".join(iter(lambda: client.recv(65536), b"")))
    return CHUNK.sub(rb"\1", data)


def request(
    upstream_response: bytes, first: str = "GET %s HTTP/1.1", *lines: str, path: str = "raw"
) -> bytes:
    """Return a request to which the server responds with these bytes."""
    target = f"/function/web/{path}?{quote(upstream_response)}"
    return "\r\n".join([first % target, "Host: a", *lines, "", ""]).encode()


@pytest.mark.parametrize("path", ["raw", "bytewise"])
@pytest.mark.parametrize(
    ("rule", "first", "upstream_response", "expected"),
    [
        (
            "2.2: bare LF",
            "",
            b"HTTP/1.1 200 OK\ncontent-length: 2\n\nok",
            TWO_BYTE_RESPONSE[:-4] + CLOSE + b"ok",
        ),
        (
            "2.3: our own version",
            "",
            b"HTTP/1.0" + TWO_BYTE_RESPONSE[8:],
            TWO_BYTE_RESPONSE[:-4] + CLOSE + b"ok",
        ),
        ("4: no reason", "", b"HTTP/1.1 204 \r\n\r\n", b"HTTP/1.1 204 No Content\r\n" + CLOSE),
        ("4: an invalid status", "", b"HTTP/1.1 999 X\r\ncontent-length: 0\r\n\r\n", BAD_GATEWAY),
        (
            "5.2: folded lines",
            "",
            OK + b"a: b\r\n c\r\n" + TWO_BYTE_RESPONSE[len(OK) :],
            BAD_GATEWAY,
        ),
        ("6.1: unknown codings", "", OK + b"transfer-encoding: gzip\r\n\r\nok", BAD_GATEWAY),
        (
            "6.1: no chunks for HTTP/1.0",
            "GET %s HTTP/1.0",
            CHUNKED + b"\r\n2\r\nok\r\n0\r\n\r\n",
            OK + CLOSE + b"ok",
        ),
        (
            "6.3: HEAD has no body",
            "HEAD %s HTTP/1.1",
            TWO_BYTE_RESPONSE,
            TWO_BYTE_RESPONSE[:-4] + CLOSE,
        ),
        (
            "6.3: 304 has no body",
            "",
            b"HTTP/1.1 304 X\r\ncontent-length: 9\r\n\r\n",
            b"HTTP/1.1 304 X\r\ncontent-length: 9\r\n" + CLOSE,
        ),
        (
            "6.3: a length and chunks",
            "",
            CHUNKED + b"content-length: 2\r\n\r\n0\r\n\r\n",
            BAD_GATEWAY,
        ),
        (
            "6.3: two lengths",
            "",
            OK + b"content-length: 3\r\n" + TWO_BYTE_RESPONSE[len(OK) :],
            BAD_GATEWAY,
        ),
        ("6.3: until the end", "", OK + b"\r\nok", CHUNKED + CLOSE + b"ok0\r\n\r\n"),
        (
            "7.1.2: trailers",
            "",
            CHUNKED + b"\r\n2\r\nok\r\n0\r\na: b\r\n\r\n",
            CHUNKED + CLOSE + b"ok0\r\n\r\n",
        ),
        ("8: too few chunks", "", CHUNKED + b"\r\n2\r\nok\r\n", CHUNKED + CLOSE + b"ok"),
        ("8: too few bytes", "", TWO_BYTE_RESPONSE[:-1], TWO_BYTE_RESPONSE[:-4] + CLOSE + b"o"),
        ("8: half a head", "", OK, BAD_GATEWAY),
        (
            "RFC 9110, 7.6.1: headers of the connection",
            "",
            OK + b"connection: a\r\na: b\r\nkeep-alive: c\r\n" + TWO_BYTE_RESPONSE[len(OK) :],
            TWO_BYTE_RESPONSE[:-4] + CLOSE + b"ok",
        ),
        (
            "RFC 9110, 7.8: no change without an offer",
            "",
            b"HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n",
            BAD_GATEWAY,
        ),
        (
            "RFC 9110, 15.2: interim responses",
            "",
            b"HTTP/1.1 103 X\r\n\r\n" + TWO_BYTE_RESPONSE,
            b"HTTP/1.1 103 X\r\n\r\n" + TWO_BYTE_RESPONSE[:-4] + CLOSE + b"ok",
        ),
        (
            "RFC 9110, 15.2: none for HTTP/1.0",
            "GET %s HTTP/1.0",
            b"HTTP/1.1 103 X\r\n\r\n" + TWO_BYTE_RESPONSE,
            TWO_BYTE_RESPONSE[:-4] + CLOSE + b"ok",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) and ": " in value else "",
)
def test_a_response_is_framed_for_its_client(
    gateway, path, rule, first, upstream_response, expected
):
    lines = ["Connection: close"]
    # After a complete response, an unannounced close could hit the next test's request.
    if expected is BAD_GATEWAY or rule.startswith(("6.3: until the end", "8: ")):
        lines.append("X-Then: close")
    with connect(gateway) as client:
        client.sendall(request(upstream_response, first or "GET %s HTTP/1.1", *lines, path=path))
        data = received(client)
    assert data.startswith(BAD_GATEWAY) if expected is BAD_GATEWAY else data == expected, data


def test_the_error_names_what_is_invalid_in_an_upstream_response(gateway):
    failed = gateway("/function/web/raw?" + quote(OK + b"content-length: 2\r\n" * 2 + b"\r\nok"))
    assert "not valid HTTP: Duplicate Content-Length" in failed.json()["message"]


def test_a_response_that_ends_with_a_reset_never_looks_complete(gateway):
    """RFC 9112, 8."""
    with connect(gateway) as client:
        client.sendall(request(OK + b"\r\nok", "GET %s HTTP/1.1", "X-Then: reset"))
        assert not received(client).endswith(b"0\r\n\r\n")
    with connect(gateway) as client:
        client.sendall(request(OK + b"\r\nok", "GET %s HTTP/1.0", "X-Then: reset"))
        with pytest.raises(ConnectionResetError):
            received(client)


def test_every_response_has_one_date(gateway):
    """RFC 9110, 6.6.1."""
    dated = "/function/web/raw?" + quote(OK + b"date: then\r\n" + TWO_BYTE_RESPONSE[len(OK) :])
    assert gateway(dated).headers.get_all("date") == ["then"]
    for response in (gateway("/function/web/"), gateway("/healthz"), gateway("/", host="a/b")):
        assert [date[-3:] for date in response.headers.get_all("date")] == ["GMT"]


@pytest.mark.smoke
def test_pipelined_requests_get_responses_in_order_until_an_invalid_one(gateway):
    """RFC 9112, 9.3.2, with proxied responses and the gateway's own."""
    own = b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n"
    with connect(gateway) as client:
        client.sendall(
            request(TWO_BYTE_RESPONSE)
            + own
            + request(TWO_BYTE_RESPONSE)
            + b"GET / HTTP/1.1\r\n\r\n"
            + own
        )
        assert re.findall(rb"HTTP/1.1 (\d+)", received(client)) == [b"200"] * 3 + [b"400"]


@pytest.mark.parametrize("path", ["web/sleep?0.2", "parts"])
def test_a_client_that_half_closes_its_connection_gets_its_response(gateway, path):
    """RFC 9112, 9.6."""
    with connect(gateway) as client:
        client.sendall(f"GET /function/{path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        client.shutdown(socket.SHUT_WR)
        assert received(client).startswith(b"HTTP/1.1 20")


def test_http_1_0_needs_no_host_and_gets_no_chunks(gateway):
    """RFC 9112, 3.2 and 6.1."""
    for path, expected in (("web/", b'"host: localhost"'), ("parts", b"\r\n\r\nab")):
        with connect(gateway) as client:
            client.sendall(f"GET /function/{path} HTTP/1.0\r\n\r\n".encode())
            assert expected in received(client)


@pytest.mark.parametrize("connection", ["keep-alive", "close"])
def test_a_refused_upload_gets_its_error_instead_of_a_reset(gateway, connection):
    """RFC 9112, 9.6."""
    assert gateway("/function/web/refuse", bytes(40 << 20), Connection=connection).status == 413
