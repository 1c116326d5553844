"""Converting MCP tool arguments to a call body, and the call's outcome to a tool result."""

from __future__ import annotations

import json

import pytest

from funker.mcp.tool_calls import (
    body_for,
    is_cancelled_by_client,
    joined_result,
    progress_message,
    tool_result,
)
from funker.protocol.messages import BYTES, JSON, TEXT, Error, Part, Result
from funker.spec.signature import Parameter, Signature
from funker_runtime.codec import multipart
from funker_runtime.codec.parameters import Parameters

ID = "1d" * 16
PNG = b"\x89PNG\r\n"
PNG_URL = "data:image/png;base64,iVBORw0K"

NAMED = Signature(parameters=(Parameter("x", "int"), Parameter("photo", "bytes", required=False)))
FILE_AS_BODY = Signature(parameters=(Parameter("photo", "BinaryIO"),), takes_body=True)
VALUE_AS_BODY = Signature(parameters=(Parameter("rows", "list"),), takes_body=True)


def optional_file(annotation: str) -> Signature:
    return Signature(parameters=(Parameter("photo", annotation, required=False),))


def result_of(body: bytes | None, content_type: str = JSON, **fields: object) -> dict:
    return tool_result(Result(id=ID, body=body, content_type=content_type, **fields))


def text(words: str) -> dict[str, str]:
    return {"type": "text", "text": words}


@pytest.mark.parametrize(
    ("signature", "arguments", "content_type", "body"),
    [
        (Signature(), {"x": 1}, JSON, b'{"x": 1}'),
        (NAMED, {"x": 1}, JSON, b'{"x": 1}'),
        (VALUE_AS_BODY, {"rows": [1]}, JSON, b"[1]"),
        (VALUE_AS_BODY, {}, JSON, b"{}"),
        (FILE_AS_BODY, {"photo": PNG_URL}, "image/png", PNG),
        (FILE_AS_BODY, {"photo": "data:text/csv;charset=utf-8;base64,YQ=="}, "text/csv", b"a"),
        (FILE_AS_BODY, {"photo": "data:;base64,YQ=="}, BYTES, b"a"),
        (FILE_AS_BODY, {"photo": f"see {PNG_URL}"}, BYTES, f"see {PNG_URL}".encode()),
        (FILE_AS_BODY, {"photo": "data:application/json;base64,e30="}, BYTES, b"{}"),
        (FILE_AS_BODY, {}, JSON, b""),
        (FILE_AS_BODY._replace(is_typed=True), {"photo": PNG_URL}, "image/png", PNG),
        (NAMED._replace(is_typed=True), {"photo": "data:,"}, JSON, b'{"photo": "data:,"}'),
        (optional_file("bytes | None"), {"photo": None}, JSON, b'{"photo": null}'),
    ],
)
def test_arguments_become_json_or_the_raw_body(signature, arguments, content_type, body):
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


@pytest.mark.parametrize(
    "annotation", ["bytes | None", "None | bytes", "Optional[bytes]", "typing.Optional[BinaryIO]"]
)
def test_an_optional_file_is_sent_as_a_file(annotation):
    _, body = body_for({"photo": PNG_URL}, optional_file(annotation))
    assert b'filename="photo"\r\ncontent-type: image/png\r\n\r\n' + PNG in body


def test_a_file_of_a_typed_handler_has_to_be_a_string():
    with pytest.raises(ValueError, match="string"):
        body_for({"photo": 1}, FILE_AS_BODY._replace(is_typed=True))


def test_an_invalid_data_url_is_refused():
    with pytest.raises(ValueError, match="padding"):
        body_for({"photo": "data:image/png;base64,YQ"}, FILE_AS_BODY)


@pytest.mark.parametrize(
    ("code", "retry_safe", "advice"),
    [
        ("queue_full", True, "Nothing was done."),
        ("deadline_exceeded", True, "Nothing was done."),
        ("deadline_exceeded", False, "The function may have run."),
        ("replica_lost", False, "The function may have run."),
        ("function_error", False, "Check the arguments."),
        ("bad_request", False, "Nothing was done. Correct the arguments."),
        ("function_timeout", False, "Ask for less"),
        ("payload_too_large", True, "Send less"),
        ("init_failed", True, "Trying again won't help."),
        ("unauthorized", True, "Trying again won't help."),
        ("function_not_found", True, "Trying again won't help."),
    ],
)
def test_an_error_has_advice_on_whether_to_retry(code, retry_safe, advice):
    result = tool_result(Error(code=code, message="it failed", retry_safe=retry_safe))
    (content,) = result["content"]
    assert result["isError"] is True
    assert content["text"].startswith(f"it failed\n{advice}")
    assert result["_meta"] == {"io.funker/error": {"code": code, "retry_safe": retry_safe}}


@pytest.mark.parametrize("code", ["function_error", "bad_request"])
def test_arguments_that_the_replica_refuses_are_a_bad_request(code):
    result = tool_result(Error(code=code, message="x is missing", invalid_arguments=True))
    assert result["_meta"] == {"io.funker/error": {"code": "bad_request", "retry_safe": True}}


def test_a_cancelled_call_gets_no_advice():
    result = tool_result(Error(code="cancelled", message="cancelled"))
    assert (result["content"], result["isError"]) == ([text("cancelled")], True)


@pytest.mark.parametrize("status", [200, 399])
def test_an_http_status_below_400_is_a_success(status):
    result = result_of(b"why", "text/plain", http={"status": status, "headers": []})
    assert result == {"content": [text("why")], "isError": False}


@pytest.mark.parametrize(
    ("status", "code"), [(400, "bad_request"), (499, "bad_request"), (500, "function_error")]
)
def test_an_http_status_from_400_is_an_error(status, code):
    result = result_of(b"why", "text/plain", http={"status": status, "headers": []})
    meta = {"io.funker/error": {"code": code, "retry_safe": False, "status": status}}
    assert result == {"content": [text("why")], "isError": True, "_meta": meta}


@pytest.mark.parametrize(
    ("message", "is_by_client"),
    [
        ("cancelled by the caller", True),
        ("the caller cancelled it", True),
        ("its caller is gone", False),
        ("its caller was silent for too long", False),
    ],
)
def test_only_a_client_that_has_cancelled_expects_no_result(message, is_by_client):
    assert is_cancelled_by_client(Error(code="cancelled", message=message)) is is_by_client


@pytest.mark.parametrize(
    ("head", "chunks", "content_type", "body"),
    [
        ({"items": True}, [b"1", b"2"], JSON, b"[1,2]"),
        ({"content_type": TEXT}, [b'{"a":', b"1}\n"], JSON, b'{"a":1}\n'),
        ({"content_type": TEXT}, [b"[1] ", b"done"], TEXT, b"[1] done"),
    ],
)
def test_chunks_are_joined_and_json_from_a_program_is_recognized(head, chunks, content_type, body):
    result = joined_result(Part(id=ID, **head), chunks)
    assert (result.content_type, result.body) == (content_type, body)


def test_progress_is_unescaped():
    assert progress_message(Part(id=ID, items=True), json.dumps(["東京"]).encode()) == '["東京"]'
