"""Binding a request to handler arguments. Each case was also checked against past releases."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, BinaryIO

import pytest

from funker.gateway.http.parser import Head
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import Target
from funker.protocol.messages import BYTES, JSON
from funker_runtime.codec.arguments import FORM
from funker_runtime.invocation import worker_link
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler

MULTIPART = "multipart/form-data; boundary=B"
FILE_FORM = (
    b'--B\r\nContent-Disposition: form-data; name="%b"; filename="a"\r\n\r\nabc\r\n--B--\r\n'
)
PHOTO = FILE_FORM % b"photo"


def describe(value: Any) -> Any:
    return repr(value.read()) if hasattr(value, "read") else repr(value)


def no_parameters() -> Any:
    return []


def required_value(x: Any) -> Any:
    return [describe(x)]


def optional_value(x: Any = None) -> Any:
    return [describe(x)]


def keyword_only(*, x: Any = None) -> Any:
    return [describe(x)]


def options(**options: Any) -> Any:
    return {name: describe(value) for name, value in options.items()}


def values(*values: Any) -> Any:
    return [*map(describe, values)]


def file(file: BinaryIO) -> Any:
    return [describe(file)]


def optional_file(file: BinaryIO | None = None) -> Any:
    return [describe(file)]


def with_request(body: Any = None, request: Any = None) -> Any:
    return [describe(body)]


def required_with_request(request: Any, x: Any) -> Any:
    return [describe(x)]


def photo_with_request(request: Any, photo: Any = None, title: Any = None) -> Any:
    return [describe(photo), describe(title)]


def photo(photo: Any = None) -> Any:
    return [describe(photo)]


def album(title: str, photo: BinaryIO) -> Any:
    return [title, describe(photo)]


def content_type_of(request: Any) -> Any:
    return [request.content_type]


def call_over_http(function: Callable[..., Any], method: str, kind: str | None, body: bytes) -> Any:
    """Return the function's result to a request."""
    headers = [(b"content-type", kind.encode())] if kind else []
    call = Request(Head(method, headers=headers), Target("f", ""), 0).call(body)
    return json.loads(invoke(prepare_handler(function), worker_link.call_header(call), body)[1])


@pytest.mark.parametrize(
    ("method", "kind", "body", "function", "expected"),
    [
        # Empty files in a PUT
        ("PUT", None, b"", file, ["b''"]),
        ("PUT", None, b"", optional_file, ["b''"]),
        ("PUT", None, b"", required_value, ["b''"]),
        ("PUT", None, b"", optional_value, ["None"]),
        ("PUT", None, b"", values, []),
        ("PUT", None, b"", options, {}),
        ("PUT", None, b"", no_parameters, []),
        ("PUT", None, b"", with_request, ["None"]),
        ("PUT", None, b"", content_type_of, [JSON]),
        ("PUT", None, b"x", content_type_of, [BYTES]),
        ("PUT", "text/plain", b"", optional_value, ["b''"]),
        ("PUT", "text/plain", b"", values, ["b''"]),
        ("PUT", "text/plain", b"", with_request, ["b''"]),
        ("PUT", "text/plain", b"", no_parameters, []),
        ("POST", "text/plain", b"", optional_value, ["None"]),
        ("POST", "text/plain", b"", required_value, ["b''"]),
        # Forms without values
        ("POST", FORM, b"verbose", options, {"verbose": "''"}),
        ("POST", FORM, b"x", optional_value, ["''"]),
        ("POST", FORM, b"x", required_value, ["''"]),
        ("POST", FORM, b"x", keyword_only, ["''"]),
        ("POST", FORM, b"hello", optional_value, ["b'hello'"]),
        ("POST", FORM, b"hello world", options, {"hello world": "''"}),
        ("POST", FORM, b"&", no_parameters, []),
        # Forms with files
        ("POST", MULTIPART, PHOTO, with_request, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO[:-9], with_request, [repr(PHOTO[:-9])]),
        ("POST", MULTIPART, PHOTO, required_with_request, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, photo_with_request, ["b'abc'", "None"]),
        ("POST", MULTIPART, PHOTO, optional_value, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, values, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, options, {"photo": "b'abc'"}),
        ("POST", MULTIPART, PHOTO.replace(b'"a"', b'""').replace(b"abc", b""), photo, ["None"]),
        # JSON-based formats
        ("POST", "application/ld+json", b'{"x":1}', optional_value, ["1"]),
        ("POST", "application/ld+json", b'{"y":1}', optional_value, ["b'{\"y\":1}'"]),
        ("POST", "application/ld+json", b'{"x":1}', values, ["b'{\"x\":1}'"]),
        ("POST", "application/ld+json", b'{"x":1}', with_request, ["b'{\"x\":1}'"]),
        ("POST", JSON, b"null", optional_value, ["None"]),
    ],
)
def test_a_request_s_body_is_bound_to_the_handler_s_parameters(
    method: str, kind: str | None, body: bytes, function: Callable[..., Any], expected
) -> None:
    assert call_over_http(function, method, kind, body) == expected


def test_a_form_s_file_is_passed_as_an_open_file_to_a_binaryio_parameter() -> None:
    title = b'--B\r\nContent-Disposition: form-data; name="title"\r\n\r\nHi\r\n'
    assert call_over_http(album, "POST", MULTIPART, title + PHOTO) == ["Hi", "b'abc'"]


def test_a_form_with_invalid_text_is_an_error_for_a_handler_with_names() -> None:
    with pytest.raises(ValueError, match="UTF-8"):
        call_over_http(options, "POST", FORM, b"\xff=1")
