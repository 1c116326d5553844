"""Converting MCP tool arguments to a call body, and the call's outcome to a tool result."""

from __future__ import annotations

import json
from base64 import b64encode

import pytest

from funker.mcp.tool_calls import MAX_STRUCTURED_LENGTH, MAX_TEXT_LENGTH, body_for, tool_result
from funker.protocol.messages import BYTES, JSON, Error, Result
from funker.spec.signature import Parameter, Signature
from funker_runtime.codec import multipart
from funker_runtime.codec.parameters import Parameters

ID = "1d" * 16
PNG = b"\x89PNG\r\n"
PNG_URL = "data:image/png;base64,iVBORw0K"
PNG_CONTENT = {"type": "image", "data": "iVBORw0K", "mimeType": "image/png"}

NAMED = Signature(parameters=(Parameter("x", "int"), Parameter("photo", "bytes", required=False)))
WHOLE_FILE = Signature(parameters=(Parameter("photo", "BinaryIO"),), takes_body=True)
WHOLE_VALUE = Signature(parameters=(Parameter("rows", "list"),), takes_body=True)


def result_of(body: bytes | None, content_type: str = JSON, **fields: object) -> dict:
    return tool_result(Result(id=ID, body=body, content_type=content_type, **fields))


def text(words: str) -> dict[str, str]:
    return {"type": "text", "text": words}


@pytest.mark.parametrize(
    ("signature", "arguments", "content_type", "body"),
    [
        (Signature(), {"x": 1}, JSON, b'{"x": 1}'),
        (NAMED, {"x": 1}, JSON, b'{"x": 1}'),
        (WHOLE_VALUE, {"rows": [1]}, JSON, b"[1]"),
        (WHOLE_VALUE, {}, JSON, b"{}"),
        (WHOLE_FILE, {"photo": PNG_URL}, "image/png", PNG),
        (WHOLE_FILE, {"photo": "data:text/csv;charset=utf-8;base64,YQ=="}, "text/csv", b"a"),
        (WHOLE_FILE, {"photo": "data:;base64,YQ=="}, BYTES, b"a"),
        (WHOLE_FILE, {"photo": f"see {PNG_URL}"}, BYTES, f"see {PNG_URL}".encode()),
        (WHOLE_FILE, {"photo": None}, BYTES, b""),
    ],
)
def test_arguments_become_json_or_the_whole_body(signature, arguments, content_type, body):
    assert body_for(arguments, signature) == (content_type, body)


def test_a_handler_gets_a_file_and_the_other_arguments_unchanged():
    others = {"x": 1, "zip": "12345", "tags": ["a\r\n"], "größe": None}
    content_type, body = body_for({"photo": PNG_URL, **others}, NAMED)
    assert content_type.startswith("multipart/form-data; ")
    received = multipart.read(
        {"content_type": content_type}, body, Parameters(lambda photo, **_: photo)
    )
    assert received == {"photo": PNG, **others}
    assert (received["photo"].name, received["photo"].content_type) == ("photo", "image/png")


def test_an_invalid_data_url_is_refused():
    with pytest.raises(ValueError, match="padding"):
        body_for({"photo": "data:image/png;base64,YQ"}, WHOLE_FILE)


@pytest.mark.parametrize(
    ("code", "retry_safe", "advice"),
    [
        ("queue_full", True, "Nothing was done."),
        ("deadline_exceeded", True, "Nothing was done."),
        ("deadline_exceeded", False, "The function may have run."),
        ("replica_lost", False, "The function may have run."),
        ("function_error", False, "Check the arguments."),
        ("function_timeout", False, "Ask for less"),
        ("payload_too_large", True, "Send less"),
        ("init_failed", True, "Trying again won't help."),
        ("unauthorized", True, "Trying again won't help."),
        ("function_not_found", True, "Trying again won't help."),
    ],
)
def test_an_error_tells_the_model_whether_to_retry(code, retry_safe, advice):
    result = tool_result(Error(code=code, message="it failed", retry_safe=retry_safe))
    (content,) = result["content"]
    assert result["isError"] is True
    assert content["text"].startswith(f"it failed\n{advice}")


def test_a_cancelled_call_gets_no_advice():
    result = tool_result(Error(code="cancelled", message="cancelled"))
    assert result == {"content": [text("cancelled")], "isError": True}


@pytest.mark.parametrize(
    ("status", "is_error"), [(200, False), (399, False), (400, True), (404, True), (500, True)]
)
def test_an_http_status_from_400_is_an_error(status, is_error):
    result = result_of(b"why", "text/plain", http={"status": status, "headers": []})
    assert result == {"content": [text("why")], "isError": is_error}


@pytest.mark.parametrize(
    ("body", "content_type", "kind", "media_type"),
    [
        (PNG, BYTES, "image", "image/png"),
        (b"\xff\xd8\xff\xe0", "image/png", "image", "image/jpeg"),
        (b"GIF89a", BYTES, "image", "image/gif"),
        (b"RIFF\n\0\0\0WEBP", BYTES, "image", "image/webp"),
        (b"RIFF\n\0\0\0WAVE", "audio/wav; rate=8000", "audio", "audio/wav"),
    ],
)
def test_images_are_recognised_by_their_bytes_and_audio_by_its_type(
    body, content_type, kind, media_type
):
    content = {"type": kind, "data": b64encode(body).decode(), "mimeType": media_type}
    assert result_of(body, content_type) == {"content": [content], "isError": False}


def test_other_binary_data_is_a_resource():
    resource = {"uri": f"funker://answer/{ID}", "mimeType": "application/pdf", "blob": "/w=="}
    content = result_of(b"\xff", "application/pdf")["content"]
    assert content == [{"type": "resource", "resource": resource}]


def test_images_in_a_text_become_content_of_their_own():
    answer = {"a": PNG_URL, "b": "data:text/csv;base64,YQ==", "c": PNG_URL}
    shown = json.dumps(answer | {"a": "(picture 1)", "c": "(picture 2)"})
    result = result_of(json.dumps(answer).encode())
    assert result == {"content": [text(shown), PNG_CONTENT, PNG_CONTENT], "isError": False}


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
