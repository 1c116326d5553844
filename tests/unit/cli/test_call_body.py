"""Building a body from the arguments of `funker call NAME`, and formatting the result."""

from __future__ import annotations

import json
import os

import pytest

from funker.cli import call_body
from funker.cli.exit_codes import UsageError


@pytest.mark.parametrize(
    ("words", "value"),
    [
        (["x=1", "y=2"], {"x": 1, "y": 2}),
        (["x=-1.5", "y=1e3"], {"x": -1.5, "y": 1000.0}),
        (["name=Ada"], {"name": "Ada"}),
        (['name="Ada"'], {"name": "Ada"}),
        (['tags=["a", 1, null]'], {"tags": ["a", 1, None]}),
        (["on=true", "off=false", "none=null"], {"on": True, "off": False, "none": None}),
        (["empty="], {"empty": ""}),
        (["sum=a=b"], {"sum": "a=b"}),
        (["word=True"], {"word": "True"}),
        (["number=NaN", "other=Infinity"], {"number": "NaN", "other": "Infinity"}),
        (["zip=01234"], {"zip": "01234"}),
        (["stadt=Zürich"], {"stadt": "Zürich"}),
        (['at="@nobody"'], {"at": "@nobody"}),
    ],
)
def test_an_argument_is_parsed_as_json_or_else_taken_as_text(words, value):
    sent = call_body.from_arguments(words)
    assert json.loads(sent.body) == value
    assert sent.content_type == "application/json; values=text"


@pytest.mark.parametrize("word", ["3", "=3", "-"])
def test_an_argument_without_an_equals_sign_is_an_error_with_a_hint(word):
    with pytest.raises(UsageError, match="isn't NAME=VALUE") as caught:
        call_body.from_arguments([word])
    assert "-d" in caught.value.hint


def test_an_argument_given_twice_is_refused():
    with pytest.raises(UsageError, match="'x' is given twice"):
        call_body.from_arguments(["x=1", "x=2"])


def test_a_value_can_come_from_a_file(tmp_path):
    (tmp_path / "notes.txt").write_text("two\nlines\n")
    (tmp_path / "tags.json").write_text('["a"]')
    sent = call_body.from_arguments([f"text=@{tmp_path}/notes.txt", f"tags=@{tmp_path}/tags.json"])
    assert json.loads(sent.body) == {"text": "two\nlines\n", "tags": ["a"]}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_text_file_is_decoded_by_its_byte_order_mark(tmp_path, encoding):
    (tmp_path / "notes.txt").write_bytes("Grüße\r\n".encode(encoding))
    sent = call_body.from_arguments([f"text=@{tmp_path}/notes.txt"])
    assert json.loads(sent.body) == {"text": "Grüße\r\n"}


def test_a_missing_file_is_an_error_with_a_hint_on_escaping_the_at_sign():
    with pytest.raises(UsageError, match="can't read 'alice'") as caught:
        call_body.from_arguments(["user=@alice"])
    assert caught.value.hint == """For the text itself, write user='"@alice"'."""


@pytest.mark.parametrize(
    ("data", "content_type"),
    [
        ("[1, 2]", "application/json"),
        ("3", "application/json"),
        ('{"x": 1}', "application/json"),
        ("hello", "text/plain; charset=utf-8"),
        ("NaN", "text/plain; charset=utf-8"),
        ("", "text/plain; charset=utf-8"),
    ],
)
def test_a_body_is_json_where_it_parses_and_text_where_not(data, content_type):
    assert call_body.from_data(data)[:2] == (data.encode(), content_type)


@pytest.mark.parametrize(
    ("name", "content", "content_type"),
    [
        ("photo.jpg", b"\xff\xd8\xff", "image/jpeg"),
        ("list.json", b"[1]", "application/json"),
        ("number.txt", b"42", "text/plain"),
        ("plain", b"words", "text/plain; charset=utf-8"),
        ("plain-json", b"[1]", "application/json"),
        ("blob", b"\xff\x00", "application/octet-stream"),
        ("words.txt.gz", b"\x1f\x8b", "application/octet-stream"),
    ],
)
def test_a_file_is_typed_by_its_suffix_and_then_by_its_content(
    tmp_path, name, content, content_type
):
    (tmp_path / name).write_bytes(content)
    assert call_body.from_data(f"@{tmp_path / name}")[:2] == (content, content_type)


def test_a_given_content_type_wins_over_suffix_and_content(tmp_path):
    (tmp_path / "a.json").write_bytes(b"[1]")
    assert call_body.from_data(f"@{tmp_path}/a.json", content_type="text/plain")[:2] == (
        b"[1]",
        "text/plain",
    )


def test_bytes_of_the_command_line_that_are_no_utf8_arrive_as_they_were():
    assert call_body.from_data(os.fsdecode(b"\xff\xfe")).body == b"\xff\xfe"


@pytest.mark.parametrize("header", ["image/png", " image/png", "Content-Type: image/png"])
def test_a_content_type_is_a_bare_type_or_a_header_line(header):
    assert call_body.parse_content_type(header) == "image/png"


@pytest.mark.parametrize("header", ["X-Token: a", "png"])
def test_another_header_is_refused(header):
    with pytest.raises(UsageError):
        call_body.parse_content_type(header)


@pytest.mark.parametrize(
    ("body", "content_type", "shown"),
    [
        (b'{"a":[1]}', "application/json", '{\n  "a": [\n    1\n  ]\n}\n'),
        (b"3", "application/json", "3\n"),
        ('"ü"'.encode(), "application/json", '"ü"\n'),
        (b"plain", "text/plain", "plain\n"),
        (b"line\n", "text/plain", "line\n"),
        (b"\x89PNG\xff", "image/png", None),
        (b"a\x00b", "application/octet-stream", None),
        (b"", "text/plain", "\n"),
    ],
)
def test_a_terminal_gets_pretty_json_and_no_bytes(body, content_type, shown):
    assert call_body.for_terminal(body, content_type) == shown


@pytest.mark.parametrize(
    ("body", "content_type", "piped"),
    [
        (b'{"a":[1]}', "application/json", b'{"a":[1]}\n'),
        (b"plain", "text/plain", b"plain"),
        (b"\x89PNG\xff", "image/png", b"\x89PNG\xff"),
    ],
)
def test_a_pipe_gets_the_bytes_as_they_are(body, content_type, piped):
    assert call_body.for_pipe(body, content_type) == piped


def test_a_binary_result_cannot_be_shown_as_json():
    with pytest.raises(UsageError, match="4 bytes of image/png"):
        call_body.as_value(b"\x89PNG", "image/png")
