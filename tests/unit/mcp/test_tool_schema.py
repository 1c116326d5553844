"""MCP tool schemas generated from handlers, and the errors for invalid arguments."""

from __future__ import annotations

import jsonschema_rs
import pytest

from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import read_source
from funker.mcp.tool_schema import tool_definition, validation_errors
from funker.spec import FunctionConfig
from funker.spec.signature import read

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
}


def tool(tmp_path, parameters: str, doc: str = "") -> dict:
    (tmp_path / "handler.py").write_text(MODULE.format(parameters=parameters, doc=doc))
    signature = signature_of(read_source(tmp_path, name="f"), FunctionConfig(source="."))
    found = tool_definition("f", read(signature.label()), is_idempotent=False)
    assert jsonschema_rs.meta.is_valid(found["inputSchema"])
    return found


@pytest.mark.parametrize(
    ("parameter", "schema"),
    [
        ("x", {}),
        ("x=2", {"type": "integer", "default": 2}),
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
        ("x: numpy.ndarray", {}),
    ],
)
def test_annotations_become_schemas(tmp_path, parameter, schema):
    assert tool(tmp_path, parameter)["inputSchema"]["properties"] == {"x": schema}


@pytest.mark.parametrize(
    "part",
    [
        "Args:\n        x (int): How\n            many.\n        xs: Others.",
        "Parameters\n    ----------\n    x : int\n        How many.\n    xs\n        Others.",
        ":param int x: How\n        many.\n    :param xs: Others.",
    ],
)
def test_docstrings_describe_parameters(tmp_path, part):
    found = tool(tmp_path, "x, xs", f"Counts.\n\n    {part}\n    ")
    properties = found["inputSchema"]["properties"]
    assert found["description"] == "Counts."
    assert [each["description"] for each in properties.values()] == ["How many.", "Others."]


def test_mistakes_name_their_place_and_what_is_allowed(tmp_path):
    schema = tool(tmp_path, "items: list[Item], n: int = 1, **more")["inputSchema"]
    right = {"items": [{"size": "s", "shade": {"colour": "red"}}], "n": None, "other": 1}
    assert [*validation_errors(right, schema)] == []
    assert [
        *validation_errors(
            {"items": [{"shade": {"colour": "red", "depth": -2}}], "n": True}, schema
        )
    ] == [
        "items[0].size is missing",
        "items[0].shade.depth has to be at least -1",
        "n has to be of the type integer, not true",
    ]
