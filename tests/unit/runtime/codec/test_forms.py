"""Detecting and parsing form bodies, given that `curl -d` labels every body as a form."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

import pytest

from funker.protocol.messages import BYTES, TEXT
from funker_runtime.codec.arguments import FORM
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler

HTTP = {"method": "POST", "path": "", "query": "", "headers": []}


def result_of(function: Callable[..., Any], body: bytes, kind: str = FORM) -> Any:
    """Return the function's result for a body over HTTP."""
    call = {"content_type": kind, "http": HTTP}
    return json.loads(invoke(function, call, body)[1])


def anything(*values: Any, **named: Any) -> Any:
    return [repr(value) for value in values] or named


def required_body(body: Any) -> Any:
    return [repr(body)]


def optional_body(body: Any = None) -> Any:
    return [repr(body)]


def required_text(text: str, times: int = 1) -> Any:
    return [repr(text)]


def optional_text(text: str | None = None) -> Any:
    return [repr(text)]


def two(x: Any, y: Any) -> Any:
    return [x, y]


@pytest.mark.parametrize(
    ("body", "arguments"),
    [
        (b"x=1&name=Ada+L%C3%B6", {"x": 1, "name": "Ada Lö"}),
        ("name=Ada Lö&flag&".encode(), {"name": "Ada Lö", "flag": ""}),
        (b"y=" + b"[" * 100_000, {"y": "[" * 100_000}),
        (b'{"x":1}', {"x": 1}),
        (b'\xef\xbb\xbf \r\n{"x": 1}\n', {"x": 1}),
        (b"[1,2]", ["[1, 2]"]),
        (b"", {}),
        (b"hello world", ["b'hello world'"]),
        (b"hello", ["b'hello'"]),
        (b"to be = to do & so on", ["b'to be = to do & so on'"]),
        (b"=", ["b'='"]),
        (b"\xff\xd8=1", ["b'\\xff\\xd8=1'"]),
    ],
)
def test_a_form_is_names_and_values_in_utf_8_and_any_other_text_is_one_argument(
    body: bytes, arguments
) -> None:
    assert result_of(anything, body) == arguments


@pytest.mark.parametrize("body", [b"hello world", b"a=1&b=2", b'{"a": 1}', b"{a}", b"", b"[x] a=b"])
def test_a_form_without_the_only_required_parameter_is_its_value(body: bytes) -> None:
    assert result_of(required_body, body) == [repr(body)]
    assert result_of(required_text, body) == [repr(body.decode())]


def test_a_form_with_the_required_parameter_has_arguments_by_name() -> None:
    for body in (b"body=1&", b'{"body": 1}'):
        assert result_of(required_body, body) == ["1"]


def test_a_body_is_text_for_a_parameter_annotated_as_text() -> None:
    for kind in (FORM, TEXT, BYTES):  # BYTES is the type of a request without one
        assert result_of(optional_text, "Grüße".encode(), kind) == ["'Grüße'"]
        with pytest.raises(ValueError, match="isn't UTF-8"):
            result_of(required_text, b"\xff", kind)
    assert invoke(required_text, {"content_type": BYTES}, b"x")[1] == b"[\"'x'\"]"


@pytest.mark.parametrize("kind", [FORM, TEXT, BYTES, "image/png"])
def test_an_empty_body_is_an_argument_only_for_a_required_parameter(kind: str) -> None:
    assert result_of(optional_text, b"", kind) == ["None"]
    assert result_of(anything, b"", kind) == {}
    assert result_of(required_body, b"", kind) == ["b''"]


@pytest.mark.parametrize(
    ("body", "reason"), [(b"x=%ff&y=1", "%FF .* isn't UTF-8"), (b'{"x": 1,}', "valid JSON")]
)
def test_the_error_for_an_invalid_form_or_json_body_explains_the_problem(
    body: bytes, reason: str
) -> None:
    with pytest.raises(ValueError, match=reason):
        result_of(two, body)


@pytest.mark.parametrize("kind", ["application/cloudevents+json", "Application/Problem+JSON; v=1"])
def test_formats_that_are_written_in_json_are_json(kind: str) -> None:
    assert result_of(anything, b'{"x": 1}', kind) == {"x": 1}


# With files

MULTIPART = 'multipart/form-data; boundary="a b"'


def a_form(*entries: tuple[str, bytes]) -> bytes:
    lines = (f"--a b\r\nContent-Disposition: form-data; {head}\r\n\r\n".encode() + content + b"\r\n"
             for head, content in entries)  # fmt: skip
    return b"".join(lines) + b"--a b--\r\n"


def test_a_form_with_files_has_them_as_bytes_with_their_names() -> None:
    picture = b"\x89PNG\r\n\r\n--a\r\n\n"
    body = a_form(
        ('name="title"', "Grüße".encode()),
        ('name="size"', b"5"),
        ('name="picture"; filename="Ö %22a%22.png"\r\nContent-Type: image/png', picture),
        ('name="notes"; filename="a.txt"', b""),
        ('name="notes"; filename="b.txt"', b"b"),
        ('name="forgotten"; filename=""\r\nContent-Type: application/octet-stream', b""),
    )

    def handle(title: str, size: int, picture: Any, notes: list[Any]) -> Any:
        assert (picture, notes) == (picture, [b"", b"b"])
        files = [[file.name, file.content_type] for file in (picture, *notes)]
        return [title, size, files, body.index(picture) == picture.start]

    files = [['Ö "a".png', "image/png"], ["a.txt", BYTES], ["b.txt", BYTES]]
    assert result_of(handle, body, MULTIPART) == ["Grüße", 5, files, True]


def test_the_guide_s_example_works() -> None:
    guide = (Path(__file__).parents[4] / "docs" / "guides" / "http.md").read_text()
    code, expected = re.findall(r"```python\n(.+?)```.+?\n(Sunset: .+?)\n", guide, re.S)[0]
    module: dict[str, Any] = {}
    exec(code, module)
    photo = ('name=photo; filename="sunset.jpg"\r\nContent-Type: image/jpeg', bytes(48_213))
    call = {"content_type": MULTIPART, "http": HTTP}
    result = invoke(module["handle"], call, a_form(('name="title"', b"Sunset"), photo))
    assert result == ({"content_type": TEXT}, expected.encode())


def test_a_form_with_files_is_one_argument_for_a_handler_with_another_parameter() -> None:
    body = a_form(('name="x"', b"1"))
    for takes_a_body in (required_body, optional_body):
        assert result_of(takes_a_body, body, MULTIPART) == [repr(body)]
    assert result_of(anything, b"x", MULTIPART) == ["b'x'"]


def test_a_parameter_for_a_file_gets_the_file_of_a_form() -> None:
    def handle(file: BinaryIO, title: str = "") -> Any:
        return [getattr(file, "name", None), file.read().decode(), title]

    sent = ('name="file"; filename="a.txt"', b"hello"), ('name="title"', b"Hi")
    assert result_of(prepare_handler(handle), a_form(*sent), MULTIPART) == ["a.txt", "hello", "Hi"]
    with pytest.raises(ValueError, match="no field 'file'"):
        result_of(
            prepare_handler(handle), a_form(('name="x"; filename="a.txt"', b"hello")), MULTIPART
        )


def test_a_parameter_for_a_file_gets_the_field_of_its_name() -> None:
    def handle(file: BinaryIO, level: int = 1) -> Any:
        return [file.read().decode(), level]

    for body, expected in (
        (b'{"file": "hello\\n", "level": 3}', ["hello\n", 3]),
        (b'{"file": {"a": 1}}', ['{"a":1}', 1]),
        (b'{"a": "file"}', ['{"a": "file"}', 1]),
        (b'["file"]', ['["file"]', 1]),
        (b'{"file": ', ['{"file": ', 1]),
    ):
        assert result_of(prepare_handler(handle), body, "application/json") == expected


@pytest.mark.parametrize(
    ("body", "reason"),
    [(a_form(('name="x"', b"1"))[:-8], "cut off"), (a_form(('name="x"', b"\xff")), "UTF-8")],
)
def test_the_error_for_a_broken_form_explains_the_problem(body: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        result_of(anything, body, MULTIPART)
