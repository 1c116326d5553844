"""Whatever a handler puts into its schema, the documents that all functions share stay valid."""

import json

import jsonschema_rs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.gateway.api.openapi.document import Function, document
from funker.mcp.schema_repair import _CHECKS, is_valid_pattern, repair
from funker.mcp.tool_schema import tool_definition
from funker.spec.signature import LABEL, read

KEYWORDS = st.sampled_from([*_CHECKS, "$ref", "default", "const", "x", "propertyName", "mapping"])
COMMON_KEYWORDS = st.sampled_from(["type", "properties", "anyOf", "items", "$ref", "default", "x"])
SCALARS = st.sampled_from(
    [
        *(None, True, False, -1, 0, 1.5, float("nan"), 10**400, "", "x", "(", "\ud800"),
        *("object", "array", "string", "null", "binary", "#/$defs/x", "#/$defs/missing"),
    ]
)
VALUES = st.recursive(
    SCALARS,
    lambda values: (
        st.lists(values, max_size=2)
        | st.dictionaries(COMMON_KEYWORDS | KEYWORDS, values, max_size=4)
    ),
    max_leaves=12,
)


@settings(deadline=None)
@given(VALUES, VALUES)
def test_any_schema_gives_valid_documents(field, model):
    schema = {
        "type": "object",
        "properties": {"a": field},
        "required": ["a"],
        "$defs": {"x": model},
    }
    fields = {"schema": schema, "result_kind": "json", "result_schema": schema, "is_typed": True}
    label = json.dumps({"parameters": [], **fields})
    tool = tool_definition("f", read({LABEL: label}), is_idempotent=False)
    openapi = document([Function("f", label, is_public=True)])
    json.dumps([tool, openapi], allow_nan=False, ensure_ascii=False).encode()
    assert [*tool["inputSchema"]["properties"]] == ["a"]
    post = openapi["paths"]["/function/f"]["post"]
    (body,) = post["requestBody"]["content"].values()
    assert body["schema"]
    result = post["responses"]["200"]["content"]["application/json"]
    with_components = {
        "allOf": [body["schema"], result["schema"]],
        "components": openapi["components"],
    }
    for published in (tool["inputSchema"], tool["outputSchema"], with_components):
        jsonschema_rs.Draft202012Validator(published)


def test_only_the_invalid_keywords_are_omitted():
    valid = {"type": "integer", "maximum": 9, "x-unit": {"minimum": "kg"}}
    field = {**valid, "minimum": "a", "$ref": "other.json"}
    assert repair({"properties": {"minimum": field}}) == (
        {"properties": {"minimum": valid}},
        ['minimum: "a"', '$ref: "other.json"'],
    )


@pytest.mark.parametrize("pattern", [r"^[\w.-]+@\d{2,}$", r"(?:a|b)+?(?!c)(?<=d)", r"[^\]\-]\.\/"])
def test_a_pattern_in_the_common_syntax_is_valid(pattern):
    assert is_valid_pattern(pattern)


@pytest.mark.parametrize(
    "pattern", ["(", "(?P<n>a)", "(?i)a", r"\p{L}", r"a\Z", r"a\-b", "a{", "a++", "[[:alpha:]]"]
)
def test_a_pattern_that_one_language_rejects_is_invalid(pattern):
    assert not is_valid_pattern(pattern)
