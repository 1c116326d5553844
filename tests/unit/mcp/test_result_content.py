"""Converting a call's result to text, images and resources."""

from __future__ import annotations

import json
from base64 import b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.mcp.result_content import (
    MAX_ATTACHED_BYTES,
    MAX_ATTACHMENTS,
    MAX_STRUCTURED_LENGTH,
    MAX_TEXT_FILE_BYTES,
    MAX_TEXT_LENGTH,
    result_content,
    unescape_json,
)
from funker.protocol.messages import BYTES, JSON, TEXT, Result
from tests.pictures import data_url, picture

ID = "1d" * 16
URI = f"funker://answer/{ID}"
PNG = picture()
PNG_CONTENT = {"type": "image", "data": b64encode(PNG).decode(), "mimeType": "image/png"}


def result_of(body: bytes, content_type: str = JSON, headers: tuple = ()) -> dict:
    http = {"status": 200, "headers": [*headers]}
    return result_content(Result(id=ID, body=body, content_type=content_type, http=http))


def content_of(value: object) -> list[dict]:
    return result_of(json.dumps(value).encode())["content"]


def text(words: str) -> dict[str, str]:
    return {"type": "text", "text": words}


def resource(data: bytes | str, mime_type: str, uri: str = URI) -> dict:
    payload = {"text": data} if isinstance(data, str) else {"blob": b64encode(data).decode()}
    return {"type": "resource", "resource": {"uri": uri, "mimeType": mime_type, **payload}}


@pytest.mark.parametrize(
    ("body", "content_type", "shown"),
    [
        (rb'["\u6771\u4eac", "\ud83d\ude00", 1.10]', JSON, '["東京", "😀", 1.10]'),
        (rb'"\u003ca\u003e\/"', "application/problem+json", '"<a>/"'),
        (rb'"\\u00e9 \u0022 \u000a \ud800"', JSON, r'"\\u00e9 \" \n \ud800"'),
        (rb"write \u00e9", TEXT, r"write \u00e9"),
        ("Größe".encode("latin-1"), "text/csv; charset=ISO-8859-1", "Größe"),
        ("東京".encode("shift_jis"), 'text/csv; Charset="Shift_JIS"', "東京"),
        (b"GIF89a is a format.", BYTES, "GIF89a is a format."),
        (b"", "image/png", ""),
    ],
)
def test_text_has_its_characters(body, content_type, shown):
    assert result_of(body, content_type)["content"] == [text(shown)]


@given(st.lists(st.text('\\/u0e9"\n\0é😀')))
def test_unescaping_keeps_the_value(value):
    assert unescape_json(json.dumps(value)) == json.dumps(value, ensure_ascii=False)


@pytest.mark.parametrize("content_type", [BYTES, "image/jpeg", TEXT])
def test_an_image_is_recognized_by_its_bytes(content_type):
    assert result_of(PNG, content_type) == {"content": [PNG_CONTENT]}


def test_audio_is_recognized_by_its_type():
    content = {"type": "audio", "data": "UklGRg==", "mimeType": "audio/wav"}
    assert result_of(b"RIFF", "audio/wav; rate=8000") == {"content": [content]}


@pytest.mark.parametrize(
    ("body", "content_type", "mime_type"),
    [
        pytest.param(b"\xff", "application/pdf", "application/pdf", id="binary"),
        pytest.param(b"%PDF-1.4 only ASCII", TEXT, "application/pdf", id="PDF"),
        pytest.param(b"PK\3\4\0\0", BYTES, BYTES, id="valid UTF-8"),
        pytest.param(PNG[:-1], "image/png", BYTES, id="truncated image"),
        pytest.param(picture(size=(8001, 1)), BYTES, "image/png", id="wide image"),
        pytest.param(picture(size=(1200, 1200)), BYTES, "image/png", id="large image"),
    ],
)
def test_other_binary_data_is_a_resource(body, content_type, mime_type):
    assert result_of(body, content_type)["content"] == [resource(body, mime_type)]


def test_a_download_is_a_resource_with_its_name():
    headers = (("Content-Disposition", 'attachment; filename="a b.csv"'),)
    content = result_of(b"a,b", "text/csv", headers)["content"]
    assert content == [resource("a,b", "text/csv", f"{URI}/1/a%20b.csv")]


def test_a_redirect_is_a_link():
    content = result_of(b"", BYTES, (("location", "https://example.com/a.zip"),))["content"]
    assert content == [text("The result is at https://example.com/a.zip")]


def test_data_urls_become_content_of_their_own():
    table = b"a" * MAX_TEXT_FILE_BYTES
    value = {
        "a": data_url(PNG),
        "b.csv": data_url(b"a", "text/csv"),
        "c": f"![]({data_url(PNG, 'image/jpeg')})",
        "d": f"see {data_url(table, 'text/csv')}.",
    }
    shown = {
        "a": "(picture 1)",
        "b.csv": "(file 1: text/csv, 1 bytes)",
        "c": "![]((picture 2))",
        "d": f"see (file 2: text/csv, {len(table)} bytes).",
    }
    assert result_of(json.dumps(value).replace("/", "\\/").encode()) == {
        "content": [
            text(json.dumps(shown)),
            PNG_CONTENT,
            resource("a", "text/csv", f"{URI}/1/b.csv"),
            PNG_CONTENT,
            resource(table, "text/csv", f"{URI}/2"),
        ]
    }


@pytest.mark.parametrize(
    "mention",
    [
        "Write data:image/png;base64,... there",
        "data:image/png;base64,iVBORw0KGgo...",
        "data:image/png;base64,iVBORw0KGgo=",
        "data:image/png;base64,iVBORw0KGgo",
        "data:application/pdf;base64,",
        "as in data:text/plain;base64,SGVsbG8=",
        '<a href="data:text/plain;base64,SGVsbG8=">',
    ],
)
def test_text_that_mentions_a_data_url_is_unchanged(mention):
    assert result_of(mention.encode(), TEXT)["content"] == [text(mention)]
    assert content_of([mention]) == [text(json.dumps([mention]))]


def test_a_file_over_the_limit_is_replaced_by_a_sentence():
    (content,) = result_of(b"\xff" * (MAX_ATTACHED_BYTES + 1), BYTES)["content"]
    assert content["text"].startswith(f"(left out: {BYTES}, {MAX_ATTACHED_BYTES + 1} bytes.")


def test_the_largest_result_fits_in_a_stdio_message():
    third = data_url(b"\xff" * (MAX_ATTACHED_BYTES // 3), "application/zip")
    content = content_of([*[third] * 4, "😀" * MAX_TEXT_LENGTH])
    assert [item["type"] for item in content] == ["text", *["resource"] * 3]
    assert "(left out: application/zip" in content[0]["text"]
    assert len(json.dumps(content)) < 10 * 1024 * 1024


def test_the_number_of_images_is_limited():
    assert len(content_of([data_url(PNG)] * (MAX_ATTACHMENTS + 1))) == 1 + MAX_ATTACHMENTS


@pytest.mark.parametrize(
    ("body", "content_type", "structured"),
    [
        pytest.param('{"a": 1.5}', JSON, {"a": 1.5}, id="an object"),
        pytest.param("{}".ljust(MAX_STRUCTURED_LENGTH), JSON, {}, id="at the limit"),
        pytest.param("{}".ljust(MAX_STRUCTURED_LENGTH + 1), JSON, None, id="over the limit"),
        pytest.param("[1]", JSON, None, id="an array"),
        pytest.param("{}", "text/plain", None, id="text"),
        pytest.param("", JSON, None, id="empty"),
        pytest.param('{"a"', JSON, None, id="truncated"),
        # With these, the whole response would be invalid JSON.
        pytest.param('{"a": NaN}', JSON, None, id="NaN"),
        pytest.param(r'{"a": "\ud800"}', JSON, None, id="unpaired surrogate"),
        pytest.param('{"a": 1e999}', JSON, None, id="infinite"),
        pytest.param('{"a":' + "[" * (MAX_STRUCTURED_LENGTH - 5), JSON, None, id="deeply nested"),
    ],
)
def test_only_a_small_valid_json_object_is_also_structured_content(body, content_type, structured):
    result = result_of(body.encode(), content_type)
    assert (result["content"], result.get("structuredContent")) == ([text(body)], structured)


@pytest.mark.parametrize(
    ("excess", "notice"), [(0, ""), (1, "\n… 1 more characters were cut. Ask for a part.")]
)
def test_a_long_text_is_truncated_with_a_notice(excess, notice):
    content = result_of(b"a" * (MAX_TEXT_LENGTH + excess), "text/plain")["content"]
    assert content == [text("a" * MAX_TEXT_LENGTH + notice)]
