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
SENT = b'--B\r\nContent-Disposition: form-data; name="%b"; filename="a"\r\n\r\nabc\r\n--B--\r\n'
PHOTO = SENT % b"photo"


def seen(value: Any) -> Any:
    return repr(value.read()) if hasattr(value, "read") else repr(value)


def nothing() -> Any:
    return []


def needs(x: Any) -> Any:
    return [seen(x)]


def may(x: Any = None) -> Any:
    return [seen(x)]


def named(*, x: Any = None) -> Any:
    return [seen(x)]


def options(**options: Any) -> Any:
    return {name: seen(value) for name, value in options.items()}


def values(*values: Any) -> Any:
    return [*map(seen, values)]


def file(file: BinaryIO) -> Any:
    return [seen(file)]


def perhaps_file(file: BinaryIO | None = None) -> Any:
    return [seen(file)]


def with_request(body: Any = None, request: Any = None) -> Any:
    return [seen(body)]


def needs_with_request(request: Any, x: Any) -> Any:
    return [seen(x)]


def photo_with_request(request: Any, photo: Any = None, title: Any = None) -> Any:
    return [seen(photo), seen(title)]


def photo(photo: Any = None) -> Any:
    return [seen(photo)]


def album(title: str, photo: BinaryIO) -> Any:
    return [title, seen(photo)]


def the_type(request: Any) -> Any:
    return [request.content_type]


def answer(function: Callable[..., Any], method: str, kind: str | None, body: bytes) -> Any:
    """Return the function's answer to a request."""
    headers = [(b"content-type", kind.encode())] if kind else []
    call = Request(Head(method, headers=headers), Target("f", ""), 0).call(body)
    return json.loads(invoke(prepare_handler(function), worker_link.call_header(call), body)[1])


@pytest.mark.parametrize(
    ("method", "kind", "body", "function", "given"),
    [
        # Empty files in a PUT
        ("PUT", None, b"", file, ["b''"]),
        ("PUT", None, b"", perhaps_file, ["b''"]),
        ("PUT", None, b"", needs, ["b''"]),
        ("PUT", None, b"", may, ["None"]),
        ("PUT", None, b"", values, []),
        ("PUT", None, b"", options, {}),
        ("PUT", None, b"", nothing, []),
        ("PUT", None, b"", with_request, ["None"]),
        ("PUT", None, b"", the_type, [JSON]),
        ("PUT", None, b"x", the_type, [BYTES]),
        ("PUT", "text/plain", b"", may, ["b''"]),
        ("PUT", "text/plain", b"", values, ["b''"]),
        ("PUT", "text/plain", b"", with_request, ["b''"]),
        ("PUT", "text/plain", b"", nothing, []),
        ("POST", "text/plain", b"", may, ["None"]),
        ("POST", "text/plain", b"", needs, ["b''"]),
        # Forms without values
        ("POST", FORM, b"verbose", options, {"verbose": "''"}),
        ("POST", FORM, b"x", may, ["''"]),
        ("POST", FORM, b"x", needs, ["''"]),
        ("POST", FORM, b"x", named, ["''"]),
        ("POST", FORM, b"hello", may, ["b'hello'"]),
        ("POST", FORM, b"hello world", options, {"hello world": "''"}),
        ("POST", FORM, b"&", nothing, []),
        # Forms with files
        ("POST", MULTIPART, PHOTO, with_request, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO[:-9], with_request, [repr(PHOTO[:-9])]),
        ("POST", MULTIPART, PHOTO, needs_with_request, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, photo_with_request, ["b'abc'", "None"]),
        ("POST", MULTIPART, PHOTO, may, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, values, [repr(PHOTO)]),
        ("POST", MULTIPART, PHOTO, options, {"photo": "b'abc'"}),
        ("POST", MULTIPART, PHOTO.replace(b'"a"', b'""').replace(b"abc", b""), photo, ["None"]),
        # JSON-based formats
        ("POST", "application/ld+json", b'{"x":1}', may, ["1"]),
        ("POST", "application/ld+json", b'{"y":1}', may, ["b'{\"y\":1}'"]),
        ("POST", "application/ld+json", b'{"x":1}', values, ["b'{\"x\":1}'"]),
        ("POST", "application/ld+json", b'{"x":1}', with_request, ["b'{\"x\":1}'"]),
        ("POST", JSON, b"null", may, ["None"]),
    ],
)
def test_a_handler_gets_only_the_arguments_of_a_request_with_a_parameter(
    method: str, kind: str | None, body: bytes, function: Callable[..., Any], given
) -> None:
    assert answer(function, method, kind, body) == given


def test_files_of_a_form_are_open_where_their_parameters_say_so() -> None:
    title = b'--B\r\nContent-Disposition: form-data; name="title"\r\n\r\nHi\r\n'
    assert answer(album, "POST", MULTIPART, title + PHOTO) == ["Hi", "b'abc'"]


def test_a_form_with_invalid_text_is_an_error_for_a_handler_with_names() -> None:
    with pytest.raises(ValueError, match="UTF-8"):
        answer(options, "POST", FORM, b"\xff=1")
