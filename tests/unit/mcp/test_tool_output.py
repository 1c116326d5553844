"""A tool with an `outputSchema` has structured content that is valid for it, or an error."""

import datetime
import json
from collections.abc import Iterator
from typing import Annotated

import jsonschema_rs
import pytest
from pydantic import BaseModel, Field

from funker.mcp.tool_calls import tool_result
from funker.mcp.tool_output import tool_output
from funker.mcp.tool_schema import tool_definition
from funker.protocol.errors import CallerError
from funker.protocol.messages import JSON, TEXT, Error, Result
from funker.spec.signature import Signature
from funker_runtime.sdk.validation.result_type import ResultType
from tests.pictures import data_url, picture


class Node(BaseModel):
    pattern: Annotated[str, Field(pattern="^data:|^$")] = ""
    at: datetime.datetime | None = None
    children: list[Node] = []


def signature_of(annotation):
    def handle() -> annotation: ...

    declared = ResultType(handle)
    return Signature("", (), result_kind=declared.kind, result_schema=declared.schema)


def result_of(annotation, body, content_type=JSON, status=200, **options):
    http = {"status": status, "headers": []}
    outcome = Result(id="1", content_type=content_type, body=body.encode(), http=http)
    return tool_result(outcome, output=tool_output(signature_of(annotation)), **options)


LONG = "x" * 200_000


@pytest.mark.parametrize(
    ("annotation", "body", "content_type", "structured"),
    [
        (Node, '{"children": [{}]}', JSON, {"children": [{}]}),
        (Node, '{"at": "2030-01-02T03:04:05"}', JSON, {"at": "2030-01-02T03:04:05"}),
        (Node, json.dumps({"pattern": data_url(picture())}), JSON, {"pattern": "(picture 1)"}),
        (dict[str, str], json.dumps({"a": LONG}), JSON, {"a": LONG}),
        (list[Node], "[{}]", JSON, {"result": [{}]}),
        (Iterator[Node], "[{}]", JSON, {"result": [{}]}),
        (Node | None, "null", JSON, {"result": None}),
        (Node | None, "{}", JSON, {"result": {}}),
        (int, "7", JSON, {"result": 7}),
        (str, "7", TEXT, {"result": "7"}),
        (str, "", TEXT, {"result": ""}),
        (Iterator[str], '["\\u00e9"]', JSON, {"result": '["\\u00e9"]'}),
    ],
    ids=lambda value: str(value)[:20],
)
def test_the_structured_content_is_valid_for_the_schema(annotation, body, content_type, structured):
    schema = tool_definition("f", signature_of(annotation), is_idempotent=False)["outputSchema"]
    result = result_of(annotation, body, content_type)
    assert (result["isError"], result["structuredContent"]) == (False, structured)
    assert schema["type"] == "object"
    jsonschema_rs.validate(schema, structured, validate_formats=True)


@pytest.mark.parametrize("signature", [signature_of(bytes), signature_of(None), Signature("a")])
def test_bytes_none_and_unknown_results_have_no_schema(signature):
    assert "outputSchema" not in tool_definition("f", signature, is_idempotent=False)


def test_a_result_that_cannot_be_structured_is_an_error_with_its_text():
    for result in (
        result_of(Node, "<p>done", "text/html"),
        result_of(list[str], '["done"]', max_attached_bytes=5),
    ):
        explanation, text = result["content"]
        assert (result["isError"], "structuredContent" in result) == (True, False)
        assert ("has succeeded" in explanation["text"], "done" in text["text"]) == (True, True)
        assert result["_meta"]["io.funker/error"] == {"code": "function_error", "retry_safe": False}


def test_an_error_page_is_no_structured_content():
    result = result_of(Node, '{"children": "none"}', status=404)
    assert (result["isError"], "structuredContent" in result) == (True, False)


def test_an_error_of_the_caller_has_only_its_message():
    error = Error(**CallerError("no such customer", status=404).fields())
    content = [{"type": "text", "text": "no such customer"}]
    meta = {"io.funker/error": {"code": "bad_request", "retry_safe": False, "status": 404}}
    assert tool_result(error) == {"content": content, "isError": True, "_meta": meta}
