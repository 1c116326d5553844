"""MCP tool schemas generated from handlers, and the errors for invalid arguments."""

from __future__ import annotations

import json
import socket

import jsonschema_rs
import pytest

from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import read_source
from funker.mcp.normalization import normalize
from funker.mcp.portable_schema import ANY_VALUE
from funker.mcp.tool_schema import (
    arguments_schema,
    omitted_keywords,
    provider_warnings,
    tool_definition,
)
from funker.mcp.validation import is_valid, validation_errors
from funker.spec import FunctionConfig
from funker.spec.signature import Signature, read

MODULE = """
Size = Literal["s", "l"]

class Colour(str, Enum):
    RED = "red"

@dataclass
class Item:
    shade: "Shade"
    size: Size
    note: str = "none"

class Shade(BaseModel):
    colour: Colour
    depth: int = Field(1, ge=-1)


def handle({parameters}):
    '''{doc}'''
"""
SHADE = {
    "type": "object",
    "properties": {
        "colour": {"type": "string", "enum": ["red"]},
        "depth": {"type": "integer", "minimum": -1},
    },
    "required": ["colour"],
    "additionalProperties": False,
}


def signature(tmp_path, parameters: str, doc: str = "") -> Signature:
    (tmp_path / "handler.py").write_text(MODULE.format(parameters=parameters, doc=doc))
    return read(signature_of(read_source(tmp_path, name="f"), FunctionConfig(source=".")).label())


def tool(tmp_path, parameters: str, doc: str = "") -> dict:
    definition = tool_definition("f", signature(tmp_path, parameters, doc), is_idempotent=False)
    assert jsonschema_rs.meta.is_valid(definition["inputSchema"])
    return definition


@pytest.mark.parametrize(
    ("parameter", "schema"),
    [
        ("x", ANY_VALUE),
        ("x=2", {"type": "number", "default": 2}),
        ("x: list", {"type": "array", "items": ANY_VALUE}),
        ("x: int | None = 2", {"anyOf": [{"type": "integer"}, {"type": "null"}], "default": 2}),
        ("x: Annotated[int, Field(gt=0)]", {"type": "integer", "minimum": 1}),
        ("x: typing.Optional[float] = None", {"type": "number"}),
        ("x: int | str", {"anyOf": [{"type": "integer"}, {"type": "string"}]}),
        ("x: 'list[bool]'", {"type": "array", "items": {"type": "boolean"}}),
        ("x: dict[str, int]", {"type": "object", "additionalProperties": {"type": "integer"}}),
        (
            "x: Annotated[int, 'Days.', Field(le=7)]",
            {"type": "integer", "description": "Days.", "maximum": 7},
        ),
        ("x: Size", {"type": "string", "enum": ["s", "l"]}),
        ("x: Shade", SHADE),
        ("x: numpy.ndarray", ANY_VALUE),
    ],
)
def test_annotations_become_schemas(tmp_path, parameter, schema):
    assert tool(tmp_path, parameter)["inputSchema"]["properties"] == {"x": schema}


@pytest.mark.parametrize(
    "section",
    [
        "Args:\n        x (int): How\n            many.\n        xs: Others.",
        "Parameters\n    ----------\n    x : int\n        How many.\n    xs\n        Others.",
        "Args:\n        x: How\n        many.\n\n        *rest: More.\n        xs (list): Others.",
        "Parameters\n    ----------\n    x\n        How many.\n\n    xs : list\n        Others.",
        ":param x: How many.\n    :type x: int\n    :param list[int] xs: Others.",
        ":param int x: How\n        many.\n    :param xs: Others.",
    ],
)
def test_docstrings_describe_parameters(tmp_path, section):
    definition = tool(tmp_path, "x, xs", f"Counts.\n\n    {section}\n    ")
    properties = definition["inputSchema"]["properties"]
    assert definition["description"] == "Counts."
    assert [field["description"] for field in properties.values()] == ["How many.", "Others."]


def test_other_sections_of_a_docstring_stay_in_the_description(tmp_path):
    doc = "Counts.\n\nParameters\n----------\nx : int\n    How many.\n\nReturns\n-------\nint"
    assert tool(tmp_path, "x", doc)["description"] == "Counts.\n\nReturns\n-------\nint"


MISMATCH = "x: the value does not match"


def checked(parsed: Signature, arguments: dict) -> tuple[dict, list[str]]:
    schema = arguments_schema(parsed)
    normalized = normalize(arguments, schema, parsed)
    return normalized, [*validation_errors(normalized, schema)]


def test_validation_errors_name_the_path_and_the_constraint(tmp_path):
    parsed = signature(tmp_path, "items: list[Item], n: int = 1, **more")
    valid = {"items": [{"size": "s", "shade": {"colour": "red"}}], "n": None, "other": 1}
    assert checked(parsed, valid)[1] == []
    invalid = {"items": [{"shade": {"colour": "red", "depth": -2}}], "n": True}
    assert checked(parsed, invalid)[1] == [
        'items[0]: "size" is a required property',
        "items[0].shade.depth: the value is less than the minimum of -1",
        'n: the value is not of type "integer"',
    ]


@pytest.mark.parametrize(
    ("parameter", "value", "error"),
    [
        ("x: int", None, 'x: the value is not of type "integer"'),
        ("x: int", 2.5, 'x: the value is not of type "integer"'),
        ("x: int", "東京", 'x: the value is not of type "integer"'),
        ("x: Literal[1, 'é']", True, 'x: the value is not one of 1 or "é"'),
        ("x: Annotated[str, Field(pattern='^[a-z]+$')]", "1 2", f"{MISMATCH} ^[a-z]+$"),
        ("x: Annotated[str, Field(pattern='^(a+)+$')]", "a" * 99 + "b", f"{MISMATCH} ^(a+)+$"),
        ("x: Annotated[str | None, Field(pattern='a')] = None", "b", f"{MISMATCH} a"),
        (
            "x: Annotated[int | None, Field(ge=1)] = None",
            0,
            "x: the value is less than the minimum of 1",
        ),
        (
            "x: Annotated[str, Field(min_length=2)]",
            "a",
            "x: the value is shorter than 2 characters",
        ),
        (
            "x: Annotated[list, Field(max_length=2)]",
            [1, 2, 3],
            "x: the value has more than 2 items",
        ),
        ("x: tuple[int, str]", [1, 2], 'x[1]: the value is not of type "string"'),
        (
            "x: int | None",
            "a",
            'x: the value is not of type "integer"; or x: the value is not of type "null"',
        ),
        ("x: list[str] | None", [1] * 10_000, "the arguments don't match the tool's schema"),
    ],
)
def test_constraints_are_checked(tmp_path, parameter, value, error):
    assert checked(signature(tmp_path, parameter), {"x": value})[1] == [error]


@pytest.mark.parametrize(
    ("parameter", "value"),
    [
        (r"x: Annotated[str, Field(pattern=r'^\w+$')]", "é"),
        ("x: Annotated[str, Field(pattern='(?=a)')]", "a"),
        ("x: datetime", "2030-01-01 10:00"),
    ],
)
def test_values_that_python_accepts_are_valid(tmp_path, parameter, value):
    assert checked(signature(tmp_path, parameter), {"x": value})[1] == []


def test_a_reference_is_never_fetched(tmp_path):
    (tmp_path / "any.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        address = f"http://127.0.0.1:{server.getsockname()[1]}/any.json"
        for reference in (address, (tmp_path / "any.json").as_uri()):
            assert not is_valid(1, {"$ref": reference})
            assert "can't be checked" in validation_errors({}, {"$ref": reference})[0]
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize(
    ("parameter", "sent", "received"),
    [
        ("x: int = 3", None, {}),
        ("x=3", None, {}),
        ("x=compute()", None, {}),
        ("x: Size = 's'", None, {}),
        ("x: Imported = Imported.LOW", None, {}),
        ("x: bytes = b''", None, {}),
        ("x: int | None = 3", None, {"x": None}),
        ("x: Optional[Imported] = DEFAULT", None, {"x": None}),
        ("x: Literal['a', None] = 'a'", None, {"x": None}),
        ("x: Any = 3", None, {"x": None}),
        ("x", None, {"x": None}),
        ("**more", None, {"x": None}),
        ("x: list[Shade]", [{"colour": "red", "depth": None}], {"x": [{"colour": "red"}]}),
        ("x: int", 2.0, {"x": 2}),
        ("x: int | None", 2.0, {"x": 2}),
        ("x: Literal[1, 'a']", 1.0, {"x": 1}),
        ("x: dict[str, list[int]]", {"a": [2.0]}, {"x": {"a": [2]}}),
        ("x: tuple[int, float]", [2.0, 2.0], {"x": [2, 2.0]}),
        ("x: float", 2.0, {"x": 2.0}),
        ("x=1", 2.0, {"x": 2}),
        ("x=1", 1.5, {"x": 1.5}),
    ],
)
def test_null_means_the_default_and_integral_floats_become_integers(
    tmp_path, parameter, sent, received
):
    normalized, errors = checked(signature(tmp_path, parameter), {"x": sent})
    assert (json.dumps(normalized), errors) == (json.dumps(received), [])


@pytest.mark.parametrize(
    "parameters",
    ["", "x, y=1, options={}", "x: list, **more", "x: Item, y: bytes | None = None", "x: Any"],
)
def test_ordinary_functions_get_no_warning(tmp_path, parameters):
    assert provider_warnings("f", signature(tmp_path, parameters)) == []


@pytest.mark.parametrize(
    ("parameters", "words"),
    [
        ("x: dict[str, int]", "`x` has arbitrary keys"),
        ("x: list[dict]", "`x[]` has arbitrary keys"),
        ("größe: int", "Anthropic rejects the name `größe`"),
    ],
)
def test_a_schema_that_a_provider_rejects_gets_a_warning(tmp_path, parameters, words):
    parsed = signature(tmp_path, parameters)
    (warning,) = provider_warnings("f", parsed)
    assert warning.startswith(f"f as an MCP tool: {words}")
    assert provider_warnings("f", parsed._replace(tool="off")) == []


def test_an_invalid_keyword_is_omitted_and_its_parameter_stays():
    parsed = Signature("Doc.", schema={"type": "object", "properties": {"x": {"anyOf": 1}}})
    assert tool_definition("f", parsed, is_idempotent=False)["inputSchema"][
        "properties"
    ].keys() == {"x"}
    assert omitted_keywords(parsed) == ["anyOf: 1"]
