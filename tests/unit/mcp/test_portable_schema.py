"""The schemas of typed handlers, as pydantic generates them, in the form that providers accept."""

import datetime
import enum
import uuid
from decimal import Decimal
from typing import Annotated, Any, Literal

import jsonschema_rs
import pytest
from pydantic import AnyUrl, BaseModel, Field, create_model

from funker.mcp.normalization import normalize
from funker.mcp.tool_schema import arguments_schema, provider_warnings, tool_definition
from funker.spec.signature import Parameter, Signature

#: The keywords that OpenAI, Gemini and Anthropic, or their SDKs, all accept.
KEYWORDS = {
    *("type", "anyOf", "enum", "description", "default", "format", "pattern"),
    *("properties", "required", "additionalProperties", "items"),
    *("minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems"),
}


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


class Cat(BaseModel):
    """A cat."""

    kind: Literal["cat"]
    lives: int = 9
    title: str | None = None


class Dog(BaseModel):
    kind: Literal["dog"]
    lives: int | None = 1


class Tree(BaseModel):
    size: int = 1
    children: list[Tree] = []


Pet = Annotated[Cat | Dog, Field(discriminator="kind")]
#: Annotations, each with a valid value.
ANNOTATIONS = [
    (Any, {"a": [1]}),
    (list, [1, "a"]),
    (set[int], [1]),
    (tuple[int, str], [1, "a"]),
    (Level, 2),
    (Literal["a", 1, None], 1),
    (Decimal, "1.10"),
    (uuid.UUID, str(uuid.UUID(int=1))),
    (datetime.timedelta, "P1D"),
    (AnyUrl, "https://example.com"),
    (bytes | None, "data:;base64,YQ=="),
    (Annotated[float, Field(gt=0, multiple_of=0.5, examples=[1.5])], 1.5),
    (Annotated[str, Field(pattern="(?i)^a$")], "A"),
    (list[Pet] | None, [{"kind": "cat", "title": "Sir"}, {"kind": "dog", "lives": None}]),
]


def typed(annotation: Any, default: Any = ..., doc: str = "") -> Signature:
    schema = create_model("Arguments", x=(annotation, default)).model_json_schema()
    parameter = Parameter("x", str(annotation), required=default is ...)
    return Signature(doc, (parameter,), is_typed=True, schema=schema)


def input_schema(signature: Signature) -> dict:
    return tool_definition("f", signature, is_idempotent=False)["inputSchema"]


def assert_portable(schema: dict) -> None:
    assert schema.keys() <= KEYWORDS
    assert ("anyOf" in schema) != isinstance(schema.get("type"), str)
    assert ("items" in schema) == (schema.get("type") == "array")
    assert all(isinstance(value, str) for value in schema.get("enum", ()))
    assert schema.get("format") not in ("uri", "binary")
    assert "(?" not in schema.get("pattern", "")
    assert schema.get("additionalProperties", False) is False
    children = [*schema.get("anyOf", ()), *schema.get("properties", {}).values()]
    for child in [*children, *filter(None, [schema.get("items")])]:
        assert_portable(child)


@pytest.mark.parametrize(("annotation", "value"), ANNOTATIONS)
def test_a_schema_is_portable_and_accepts_valid_values(annotation, value):
    signature = typed(annotation)
    assert_portable(input_schema(signature))
    assert jsonschema_rs.is_valid(input_schema(signature), {"x": value})
    assert provider_warnings("f", signature) == []


@pytest.mark.parametrize(
    ("annotation", "description"),
    [
        (Level, "From the docstring. One of 1, 2."),
        (Cat, "From the docstring."),
        (set[int], "From the docstring. The items are unique."),
        (tuple[int, str], "From the docstring. The items are, in this order: integer, string."),
        (Annotated[float, Field(gt=0)], "From the docstring. More than 0."),
        (AnyUrl, "From the docstring. Format: uri."),
        (bytes | None, "From the docstring. Text, or bytes as a data URL: data:image/png;base64,…"),
    ],
)
def test_other_constraints_move_to_the_description(annotation, description):
    signature = typed(annotation, None, ":param x: From the docstring.")
    assert input_schema(signature)["properties"]["x"]["description"] == description


def nested(levels: int, fields: str) -> Any:
    annotation: Any = int
    for level in range(levels):
        annotation = create_model(f"Level{level}", **dict.fromkeys(fields, (annotation, ...)))
    return annotation


@pytest.mark.parametrize(
    ("annotation", "words"),
    [
        (Tree, "`x.children[]` is recursive"),
        (dict[Level, Any], "`x` has arbitrary keys"),
        (nested(10, "a"), "more than 10 levels deep"),
        (nested(9, "abcdefgh"), "more than 200 nested models"),
        (Literal[tuple(map(str, range(1001)))], "1001 values"),
    ],
    ids=["recursive", "map", "deep", "exponential", "long enum"],
)
def test_what_cannot_be_portable_gets_one_warning(annotation, words):
    signature = typed(annotation)
    assert_portable(input_schema(signature))
    (warning,) = provider_warnings("f", signature)
    assert words in warning


@pytest.mark.parametrize(
    ("annotation", "sent", "received"),
    [
        (Level, None, {}),
        (Level | None, None, {"x": None}),
        (Any, None, {"x": None}),
        (Level, 2.0, {"x": 2}),
        (Tree, {"children": [{"size": None}]}, {"x": {"children": [{}]}}),
        (Pet, {"kind": "cat", "lives": None}, {"x": {"kind": "cat"}}),
        (Pet, {"kind": "dog", "lives": None}, {"x": {"kind": "dog", "lives": None}}),
        (Pet, {"kind": None}, {"x": {"kind": None}}),
    ],
)
def test_null_means_the_default_at_any_depth(annotation, sent, received):
    signature = typed(annotation, None)
    normalized = normalize({"x": sent}, arguments_schema(signature), signature)
    assert repr(normalized) == repr(received)
