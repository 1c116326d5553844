"""The description of functions in `/openapi.json`."""

import json
from typing import BinaryIO

import pytest
from pydantic import BaseModel, computed_field, create_model

from funker.gateway.api.openapi.document import Function, document
from funker.spec.signature import LABEL, Parameter, Signature
from funker_runtime.sdk.validation.result_type import ResultType
from funker_runtime.sdk.validation.typed_parameters import TypedParameters


class Line(BaseModel):
    title: str | None
    photo: bytes = b""

    @computed_field
    def length(self) -> int:
        return 0


def typed(name, handler):
    result = ResultType(handler)
    signature = Signature("", (), is_typed=True, schema=TypedParameters(handler).schema)
    signature = signature._replace(result_kind=result.kind, result_schema=result.schema)
    return Function(name, signature.label()[LABEL], is_public=False)


def described(*functions):
    openapi = document(functions)
    paths = {path.removeprefix("/function/"): item for path, item in openapi["paths"].items()}
    return paths, openapi["components"]["schemas"]


def reference(name):
    return {"$ref": f"#/components/schemas/{name}"}


def body_of(item, kind="application/json"):
    return item["post"]["requestBody"]["content"][kind]["schema"]


def test_a_model_has_a_name_for_each_direction_in_which_it_differs():
    def handle(line: Line) -> Line: ...

    paths, schemas = described(typed("a", handle), typed("b", handle))
    assert schemas.keys() - described()[1] == {"Line", "LineOutput"}
    assert body_of(paths["a"]) == body_of(paths["b"]) == reference("Line")
    response = paths["b"]["post"]["responses"]["200"]["content"]["application/json"]
    assert response["schema"] == reference("LineOutput")
    fields = schemas["Line"]["properties"]
    assert fields["title"] == {"anyOf": [{"type": "string"}, {"type": "null"}]}
    assert "format" not in fields["photo"]


def test_models_that_differ_only_within_get_different_names():
    def with_item(kind):
        order = create_model("Order", item=(create_model("Error", id=(kind, ...)), ...))

        def handle(order: order): ...

        return handle

    paths, schemas = described(typed("a", with_item(int)), typed("shop-b", with_item(str)))
    assert body_of(paths["shop-b"]) == reference("ShopBOrder")
    assert schemas["Order"]["properties"]["item"] == reference("AError")
    assert schemas["ShopBOrder"]["properties"]["item"] == reference("ShopBError")
    assert schemas["ShopBError"]["properties"]["id"] == {"type": "string"}
    assert "message" in schemas["Error"]["properties"]


def test_each_kind_of_upload_is_a_file_in_a_form():
    def handle(a: bytes, b: BinaryIO, c: list[bytes], d: bytes | None = None): ...

    item = described(typed("f", handle))[0]["f"]
    fields = body_of(item, "multipart/form-data")["properties"]
    assert [field.get("items", field)["format"] for field in fields.values()] == ["binary"] * 4
    assert "get" not in item


def test_a_query_has_the_parameters_that_fit():
    def handle(a: int, b: list[str] | None = None, c: Line | None = None): ...

    parameters = described(typed("f", handle))[0]["f"]["get"]["parameters"]
    assert [(field["name"], field["required"], field["schema"]) for field in parameters] == [
        ("a", True, {"type": "integer"}),
        ("b", False, {"type": "array", "items": {"type": "string"}}),
    ]


def test_the_classes_of_a_plain_handler_have_names_too():
    place_schema = {"type": "object", "properties": {"city": {"type": "string"}}}
    signature = Signature("", (Parameter("to", "Place | None"),), types={"Place": place_schema})
    paths, schemas = described(Function("f", signature.label()[LABEL], is_public=True))
    assert body_of(paths["f"])["properties"]["to"]["anyOf"][0] == reference("Place")
    assert schemas["Place"] == {**place_schema, "title": "Place"}
    assert paths["f"]["post"]["security"] == []


def test_operation_ids_are_unique_after_normalization():
    def handle(): ...

    paths, _ = described(*(typed(name, handle) for name in ("a", "a-get", "a_get")))
    ids = [paths[name]["post"]["operationId"] for name in ("a", "a-get", "a_get")]
    assert [*ids, paths["a"]["get"]["operationId"]] == ["a", "a-get", "a_get_2", "a_get_3"]


@pytest.mark.parametrize(
    "field", [7, {"$ref": "#/$defs/Missing"}, {"anyOf": 1}, {"default": float("nan")}]
)
def test_an_invalid_label_hides_no_function(field):
    label = json.dumps({"parameters": [], "schema": {"properties": {"a": field}}})
    paths, _ = described(Function("f", label, is_public=False))
    assert body_of(paths["f"]) == {"properties": {"a": {}}}
