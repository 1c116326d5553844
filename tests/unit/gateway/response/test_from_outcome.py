"""Converting call outcomes to HTTP responses."""

from __future__ import annotations

import json
from typing import Any

import pytest

from funker.gateway.http.parser import Head
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import target_of
from funker.gateway.response.from_outcome import STATUS, Response, respond
from funker.protocol.errors import CODES
from funker.protocol.messages import Error, Result

STARTED = 1_700_000_000_000_000_000
ID = "0" * 32


def a_request(method: str = "POST", **headers: str) -> Request:
    named = [
        (name.replace("_", "-").encode(), value.encode("latin-1"))
        for name, value in headers.items()
    ]
    path = b"/function/add"
    return Request(Head(method, path, headers=named), target_of(path.decode()), STARTED)


def response_for(outcome: Result | Error, *, tracebacks: bool = False, **headers: str) -> Response:
    now = STARTED + 1_500_000_000
    return respond(a_request(**headers), outcome, now, tracebacks=tracebacks)


@pytest.mark.parametrize(
    ("method", "body", "declared", "length"),
    [
        ("HEAD", b"", "1234", b"1234"),
        ("HEAD", b"", "", None),
        ("HEAD", b"123", "1234", b"3"),
        ("GET", b"123", "1234", b"3"),
        ("GET", b"", "1234", b"0"),
    ],
)
def test_head_has_the_content_length_of_get(
    method: str, body: bytes, declared: str, length: bytes | None
) -> None:
    headers = [["Content-Length", declared]] if declared else []
    result = a_result(body, http={"status": 200, "headers": headers})
    response = respond(a_request(method), result, STARTED)
    assert dict(response.headers).get(b"content-length") == length


def an_error(code: str, **fields) -> Error:
    return Error(id=ID, code=code, message="no", **fields)


def a_result(body: bytes = b"3", **fields) -> Result:
    return Result(id=ID, body=body, **fields)


def test_a_result_becomes_a_response_with_call_id_and_duration() -> None:
    status, headers, body = response_for(a_result(), x_call_id="mine")
    assert (status, body) == (200, b"3")
    by_name = dict(headers)
    assert by_name[b"content-type"] == b"application/json"
    assert by_name[b"content-length"] == b"1"
    assert by_name[b"x-call-id"] == b"mine"
    assert by_name[b"x-duration-seconds"] == b"1.500000"


def test_a_function_sets_status_and_headers_except_hop_by_hop_headers() -> None:
    http = {
        "status": 302,
        "headers": [
            ["Location", "/ü"],
            ["Set-Cookie", "a=1"],
            ["Set-Cookie", "b=2"],
            ["Content-Type", "text/html"],
            ["Content-Length", "99"],
            ["Connection", "close"],
        ],
    }
    status, headers, _ = response_for(a_result(http=http))
    assert status == 302
    assert headers[:5] == [
        (b"location", "/ü".encode("latin-1")),
        (b"set-cookie", b"a=1; Path=/function/add"),
        (b"set-cookie", b"b=2; Path=/function/add"),
        (b"content-type", b"text/html"),
        (b"content-length", b"1"),
    ]
    assert b"connection" not in dict(headers)
    status, headers, body = response_for(a_result(http={"status": 204, "headers": []}))
    assert (status, body, b"content-length" in dict(headers)) == (204, b"", False)


@pytest.mark.parametrize(
    "http",
    [
        {"status": 101, "headers": []},
        {"status": 600, "headers": []},
        {"status": 200, "headers": [["a b", "c"]]},
        {"status": 200, "headers": [["a", "b\r\nset-cookie: c"]]},
        {"status": 200, "headers": [["a", "€"]]},
    ],
)
def test_a_result_with_an_invalid_status_or_header_is_a_protocol_error(
    http: dict[str, Any],
) -> None:
    status, _, body = response_for(a_result(http=http))
    assert (status, json.loads(body)["error"]) == (502, "protocol_error")


@pytest.mark.parametrize("code", [*CODES, "of_a_newer_router"])
def test_each_error_has_a_status_and_a_hint(code: str) -> None:
    status, headers, body = response_for(an_error(code), authorization="Bearer secret")
    assert status == STATUS.get(code, 500)
    assert (b"retry-after" in dict(headers)) == (status in (429, 503))
    error = json.loads(body)
    assert (error["error"], error["message"]) == (code, "no")
    assert error["hint"] or code in ("ambiguous_function", "payload_too_large", "cancelled",
                                    "protocol_error", "of_a_newer_router")  # fmt: skip
    hint = b'"Try again in 1 second. So"' if code == "queue_full" else b'"so"'
    assert response_for(an_error(code, hint="so")).body.count(hint) == (code != "unauthorized")


@pytest.mark.parametrize("headers", [{"accept": "text/plain"}, {"user_agent": "faas-cli/0.17"}])
def test_clients_can_request_errors_as_text(headers: dict[str, str]) -> None:
    assert response_for(an_error("function_error", hint="so"), **headers).body == b"no\nso\n"


def test_a_missing_token_is_explained() -> None:
    status, headers, body = response_for(an_error("unauthorized"))
    assert (status, dict(headers)[b"www-authenticate"]) == (401, b'Basic realm="funker"')
    assert "Bearer TOKEN" in json.loads(body)["hint"]


@pytest.mark.parametrize("hint", ["so", "so."])
def test_the_hint_about_an_app_s_own_login_is_a_separate_sentence(hint: str) -> None:
    request = a_request(authorization="Bearer secret")
    request.function = request.function._replace(is_app=True)
    body = respond(request, an_error("unauthorized", hint=hint), STARTED).body
    assert json.loads(body)["hint"].startswith("so. If the app uses")


def test_tracebacks_are_only_sent_if_enabled() -> None:
    error = an_error("function_error", traceback="File secret.py", output_tail="password")
    assert b"secret" not in response_for(error).body
    assert b"password" not in response_for(error, tracebacks=True).body
    assert json.loads(response_for(error, tracebacks=True).body)["traceback"] == "File secret.py"
