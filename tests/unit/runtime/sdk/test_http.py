"""HTTP request and response objects in handlers."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import pytest

import funker
from funker.protocol.messages import BYTES, JSON, TEXT
from funker_runtime.codec.results import MAX_HTTP_HEAD_BYTES, check
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler

GET: dict[str, Any] = {
    "content_type": JSON,
    "http": {
        "method": "GET",
        "path": "/a%20b",
        "query": "x=1&y=two&tag=a&tag=b&flag",
        "headers": [["accept", "text/html"], ["accept", "*/*"], ["x-call-id", "7"]],
    },
}
PLAIN = {"content_type": JSON}


def result_of(function: Callable[..., Any], call: dict[str, Any] = GET, body: bytes = b"") -> Any:
    """Return the function's result, decoded from JSON."""
    return json.loads(invoke(prepare_handler(function), call, body)[1])


# Requests


def test_a_parameter_named_request_gets_the_http_request() -> None:
    def handle(request: funker.Request) -> Any:
        assert request.headers["Accept"] == "text/html, */*"
        assert request.headers.get("X-CALL-ID") == "7"
        assert request.headers.get("Cookie") is None
        assert dict(request.headers) == {"accept": "text/html, */*", "x-call-id": "7"}
        return [request.method, request.path, request.query, request.body.decode()]

    assert result_of(handle) == ["GET", "/a%20b", GET["http"]["query"], ""]


def test_a_call_without_http_is_presented_as_a_post_request() -> None:
    def handle(request: funker.Request) -> Any:
        assert request.content_type == request.headers["Content-Type"] == "text/csv"
        return [request.method, request.path, request.query, request.body.decode()]

    assert result_of(handle, {"content_type": "text/csv"}, b"a,b") == ["POST", "/", "", "a,b"]


def test_attributes_of_events_are_text() -> None:
    headers = [
        ["ce-subject", "B%C3%BCcher%20%26%2041"],
        ["x-rate", "5%25"],
        ["x-name", "Jos\xc3\xa9"],
    ]

    def handle(request: funker.Request) -> Any:
        return dict(request.headers)

    call = {**GET, "http": {**GET["http"], "headers": headers}}
    assert result_of(handle, call) == {
        "ce-subject": "Bücher & 41",
        "x-rate": "5%25",
        "x-name": "José",
    }


def only(request: Any) -> Any:
    return []


def first(request: Any, x: Any = None) -> Any:
    return [x]


def last(x: Any = None, request: Any = None) -> Any:
    return [x] if request else "no request"


def keyword(*, request: Any, x: Any = None) -> Any:
    return [x]


def any_names(request: Any, **named: Any) -> Any:
    return named


def any_values(*values: Any, request: Any) -> Any:
    return [*values]


class Api:
    def handle(self, request: Any, x: Any = None) -> Any:
        return first(request, x)

    __call__ = handle


@functools.wraps(first)
def wrapped(*args: Any, **kwargs: Any) -> Any:
    return first(*args, **kwargs)


@pytest.mark.parametrize(
    ("function", "of_names", "of_a_value"),
    [
        (only, [], []),
        (first, [1], [3]),
        (last, [1], [3]),
        (keyword, [1], [None]),
        (any_names, {"x": 1, "y": 2}, {}),
        (any_values, [], [3]),
        (Api().handle, [1], [3]),
        (Api(), [1], [3]),
        (wrapped, [1], [3]),
    ],
)
def test_besides_the_request_a_handler_gets_the_arguments_with_a_parameter(
    function: Callable[..., Any], of_names, of_a_value
) -> None:
    assert result_of(function, PLAIN, b'{"x":1,"y":2}') == of_names
    assert result_of(function, PLAIN, b"3") == of_a_value


def test_over_http_the_parameter_request_is_always_the_request() -> None:
    def handle(request: Any, x: int = 0) -> Any:
        return [type(request).__name__, len(request.body), x]

    def strict(request: Any, x: int) -> Any:
        return [x]

    for body in (b"\x1f\x8b{", b'{"request": 5}', b"[" * 100_000):
        assert result_of(handle, GET, body) == ["Request", len(body), 1]  # from the query
    with pytest.raises(ValueError, match="the body isn't valid JSON"):
        result_of(strict, GET, b"{")


def test_a_call_without_http_may_pass_an_argument_named_request() -> None:
    def handle(request: Any, x: int = 0) -> Any:
        return [request, x]

    assert result_of(handle, PLAIN, b'{"request": {"id": 5}, "x": 1}') == [{"id": 5}, 1]


def test_handlers_without_a_request_parameter_stay_unwrapped() -> None:
    def handle(x: int) -> int:
        request = x + 1
        return request * 2

    for function in (handle, dict, print, functools.partial(handle, 1)):
        assert prepare_handler(function) is function


# Arguments in texts


def echo(*values: Any, **named: Any) -> Any:
    return [*values, named]


def test_the_query_supplies_the_arguments_that_the_body_lacks() -> None:
    assert result_of(echo) == [{"x": 1, "y": "two", "tag": ["a", "b"], "flag": ""}]
    assert result_of(echo, GET, b'{"x":2,"z":3}') == [
        {"x": 2, "y": "two", "tag": ["a", "b"], "flag": "", "z": 3}
    ]
    assert result_of(echo, PLAIN, b"") == [{}]


# Responses


def encode_response(response: funker.Response) -> tuple[dict[str, Any], bytes]:
    head, body = invoke(lambda: response, PLAIN, b"")
    check(head)
    return head, body


def test_a_response_may_have_a_status_and_headers() -> None:
    response = funker.Response({"id": 1}, status=HTTPStatus.CREATED, headers={"Location": "/a/1"})
    assert encode_response(response) == (
        {"content_type": JSON, "http": {"status": 201, "headers": [("location", "/a/1")]}},
        b'{"id":1}',
    )


def test_a_header_sets_the_type_of_the_body() -> None:
    html = funker.Response("<h1>hi", headers={"Content-Type": "text/html"})
    assert encode_response(html) == (
        {"content_type": "text/html", "http": {"status": 200, "headers": []}},
        b"<h1>hi",
    )


def test_headers_can_repeat_and_the_body_is_optional() -> None:
    cookies = [("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")]
    head, body = encode_response(funker.Response(status=204, headers=cookies))
    assert (head["content_type"], body) == (BYTES, b"")
    assert head["http"]["headers"] == [("set-cookie", "a=1"), ("set-cookie", "b=2")]
    assert encode_response(funker.Response("x"))[0]["content_type"] == TEXT


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"status": "404"}, "status='404' isn't a number from 200 to 599"),
        ({"status": 42}, "status=42 isn't a number from 200 to 599"),
        ({"status": True}, "status=True isn't"),
        ({"headers": {"a b": "c"}}, "'a b' can't be the name of a header"),
        ({"headers": {"a\r\nb": "c"}}, "can't be the name of a header"),
        ({"headers": {"": "c"}}, "'' can't be the name of a header"),
        ({"headers": {"a": "b\r\nset-cookie: c"}}, "header a: .* isn't text of one line"),
        ({"headers": {"a": "b\n"}}, "isn't text of one line"),
        ({"headers": {"a": "計"}}, "isn't text of one line, in Latin-1"),
        ({"headers": {"a": 3}}, "header a: the value must be a str, not int"),
    ],
)
def test_a_response_refuses_values_that_http_can_t_send(
    options: dict[str, Any], reason: str
) -> None:
    with pytest.raises(ValueError, match=reason):
        funker.Response("", **options)


@pytest.mark.parametrize(
    ("head", "reason"),
    [
        (
            {"status": 200, "headers": [["a", "b" * MAX_HTTP_HEAD_BYTES]]},
            r"headers have \d+ bytes",
        ),
        (
            {"status": 200, "headers": [["a", "ü" * (MAX_HTTP_HEAD_BYTES // 6)]]},
            "the limit is 32768",
        ),
        ({"status": 0, "headers": []}, "the response's status 0 isn't between"),
        ({"status": "200", "headers": []}, "status must be a number"),
        ({"status": 200, "headers": {"a": "b"}}, "its headers pairs of text"),
        (None, "status must be a number"),
    ],
)
def test_an_invalid_status_or_header_is_an_error(head, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        check({"content_type": JSON, "http": head})


def test_a_content_type_has_its_limit_too() -> None:
    with pytest.raises(ValueError, match="content type has more than 1000 characters"):
        encode_response(funker.Response("", headers={"content-type": "x" * 1001}))
