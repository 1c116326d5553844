"""Converting HTTP requests to calls."""

from __future__ import annotations

import base64
import hashlib

import pytest

from funker.gateway.http.parser import Head
from funker.gateway.request.errors import HeadersTooLarge
from funker.gateway.request.function_request import MAX_CALL_HEADER_BYTES, Request
from funker.gateway.request.headers import credential_of
from funker.gateway.request.routes import target_of
from funker.protocol.errors import FunctionNotFound
from funker.protocol.messages import Call, encode

STARTED = 1_700_000_000_000_000_000
SHA = hashlib.sha256(b"secret").hexdigest()


def a_request(
    path: str = "/function/add", query: str = "", method: str = "POST", **headers: str
) -> Request:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    headers = [(name.encode(), value.encode("latin-1")) for name, value in named.items()]
    head = Head(method, path.encode(), query.encode(), headers, client="10.0.0.9")
    return Request(head, target_of(path), STARTED)


def a_call(body: bytes = b"", path: str = "/function/add", **rest: str) -> Call:
    return a_request(path, **rest).call(body)


def test_a_call_contains_the_request_s_path_query_and_filtered_headers() -> None:
    call = a_call(
        b"abc",
        "/function/add/a%20b/",
        query="q=1&r",
        host="shop.example.com",
        content_type="text/csv",
        authorization="Bearer secret",
        connection="close, x-mine",
        x_mine="1",
        te="trailers",
        cookie="a=b",
        x_call_id="mine",
        x_start_time="forged",
        traceparent="00-1-2-01",
    )
    assert (call.function, call.body, call.content_type) == ("add", b"abc", "text/csv")
    assert (call.credential, call.traceparent) == (SHA, "00-1-2-01")
    assert call.id != "mine"
    assert call.http == {
        "method": "POST",
        "path": "/a%20b/",
        "query": "q=1&r",
        "headers": [
            ["host", "shop.example.com"],
            ["content-type", "text/csv"],
            ["cookie", "a=b"],
            ["x-forwarded-proto", "http"],
            ["x-forwarded-host", "shop.example.com"],
            ["x-forwarded-port", "80"],
            ["x-forwarded-for", "10.0.0.9"],
            ["x-real-ip", "10.0.0.9"],
            ["forwarded", "for=10.0.0.9;host=shop.example.com;proto=http"],
            ["x-forwarded-prefix", "/function/add"],
            ["x-call-id", "mine"],
            ["x-start-time", str(STARTED)],
            ["traceparent", "00-1-2-01"],
        ],
    }


def test_the_call_s_id_replaces_a_missing_or_invalid_request_id() -> None:
    for headers in ({}, {"x_call_id": "a\x01b"}, {"x_call_id": "x" * 200}):
        request = a_request(**headers)
        call = request.call(b"")
        assert request.request_id == call.id
        assert call.http is not None
        assert ["x-call-id", call.id] in call.http["headers"]


@pytest.mark.parametrize(
    ("sent", "body", "expected"),
    [
        ("", b"", "application/json"),
        ("", b"\0", "application/octet-stream"),
        ("text/plain", b"", "text/plain"),
    ],
)
def test_a_missing_content_type_gets_a_default(sent: str, body: bytes, expected: str) -> None:
    headers = {"content_type": sent} if sent else {}
    assert a_call(body, **headers).content_type == expected


@pytest.mark.parametrize("name", ["", "..%2fsystem", "a b", "a\n", "x" * 200, "ä"])
def test_an_invalid_name_is_no_function(name: str) -> None:
    with pytest.raises(FunctionNotFound):
        a_call(path=f"/function/{name}")


@pytest.mark.parametrize(
    ("header", "credential"),
    [
        ("Bearer secret", SHA),
        ("bearer  secret ", SHA),
        ("Basic " + base64.b64encode(b"anybody:secret").decode(), SHA),
        ("Basic " + base64.b64encode(b"anybody:").decode(), ""),
        ("Basic ???", ""),
        ("Basic schlüssel", ""),
        ("Digest secret", ""),
        ("Bearer", ""),
        ("", ""),
    ],
)
def test_a_token_becomes_a_hash(header: str, credential: str) -> None:
    assert credential_of(header) == credential


def test_headers_too_large_for_a_call_are_refused() -> None:
    for cookie in ("c" * 14_000, '"' * 7_000, "ü" * 2_300):
        assert len(encode(a_call(cookie=cookie).replace(body=None))[1]) <= MAX_CALL_HEADER_BYTES
    for cookie in ("c" * 15_500, '"' * 7_700, "ü" * 2_600):
        with pytest.raises(HeadersTooLarge):
            a_call(cookie=cookie)


@pytest.mark.parametrize(
    ("timeout", "deadline_ms"),
    [("1m", 60_000), ("250ms", 250), ("10h", 36_000_000), ("soon", None), ("-1s", None)],
)
def test_a_caller_can_set_the_deadline(timeout: str, deadline_ms: int | None) -> None:
    assert a_call(x_timeout=timeout).deadline_ms == deadline_ms


@pytest.mark.parametrize(("timeout", "is_firm"), [("1m", True), ("10h", True), ("soon", False)])
def test_only_a_valid_timeout_makes_the_deadline_firm(timeout: str, is_firm: bool) -> None:
    assert a_call(x_timeout=timeout).firm is is_firm
