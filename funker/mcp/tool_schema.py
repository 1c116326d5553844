"""Describes functions as MCP tools with JSON Schema, and validates tool arguments. Pure.

All information comes from the label that stores a function's signature, so functions deployed by
earlier releases work as tools without a redeploy.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Iterator, Mapping
from hashlib import sha256
from typing import Any

from funker.spec.signature import BODY_ANNOTATIONS, Signature
from funker.spec.signature_schema import Schema, of_annotation, of_value, without_null

#: Length limit of a tool's name. Clients add a prefix such as `mcp__funker__`, and LLM providers
#: allow 64 characters in total.
MAX_NAME_LENGTH = 48
_BYTES_DESCRIPTION = "Text, or bytes as a data URL: data:image/png;base64,…"
#: Matches the parameter section of a Google, NumPy or Sphinx docstring.
_SECTION = re.compile(
    r"^(?:Args|Arguments|Parameters):\n((?:[ \t]+.*\n?)+)"
    r"|^Parameters\n-+\n((?:.+\n?)+)"
    r"|((?:^:param .*\n?(?:[ \t]+.*\n?)*)+)",
    re.MULTILINE,
)
#: The Python types that are valid for each JSON Schema type.
_TYPES: Mapping[str, tuple[type, ...]] = {
    "integer": (int,),
    "number": (int, float),
    "string": (str,),
    "boolean": (bool,),
    "array": (list,),
    "object": (dict,),
    "null": (type(None),),
}
#: By JSON Schema keyword: the comparison that a value must pass, and its wording in errors.
_LIMITS = {
    "minimum": (operator.ge, "at least"),
    "exclusiveMinimum": (operator.gt, "more than"),
    "maximum": (operator.le, "at most"),
    "exclusiveMaximum": (operator.lt, "less than"),
}


def tool_name(function: str) -> str:
    if len(function) <= MAX_NAME_LENGTH:
        return function
    return f"{function[: MAX_NAME_LENGTH - 7]}_{sha256(function.encode()).hexdigest()[:6]}"


def tool_definition(function: str, signature: Signature, *, is_idempotent: bool) -> dict[str, Any]:
    """Return a function's entry in the result of `tools/list`."""
    hints = {"readOnlyHint": signature.tool == "reads", "idempotentHint": is_idempotent}
    return {
        "name": tool_name(function),
        "description": _SECTION.sub("", signature.doc).strip() or f"Call the function {function}.",
        "inputSchema": _input_schema(signature),
        "annotations": {name: True for name, applies in hints.items() if applies},
    }


def _input_schema(signature: Signature) -> Schema:
    parameters = signature.parameters or ()
    docs = _docs(signature.doc, [parameter.name for parameter in parameters])
    properties = {}
    for parameter in parameters:
        schema = (
            of_annotation(parameter.type, signature.types)
            if parameter.type
            else of_value(parameter.default)
        )
        if not parameter.required:
            schema = without_null(schema) | (
                {} if parameter.default is None else {"default": parameter.default}
            )
        texts = (
            docs.get(parameter.name) or schema.get("description"),
            parameter.type in BODY_ANNOTATIONS and _BYTES_DESCRIPTION,
        )
        if text := " ".join(map(str, filter(None, texts))):
            schema["description"] = text
        properties[parameter.name] = schema
    return {
        "type": "object",
        "properties": properties,
        "required": [parameter.name for parameter in parameters if parameter.required],
        "additionalProperties": signature.parameters is None or signature.takes_more,
    }


def _docs(doc: str, names: list[str]) -> dict[str, str]:
    """Return the description of each parameter in a docstring."""
    descriptions: dict[str, str] = {}
    name_pattern = "|".join(map(re.escape, names))
    for google, numpy, sphinx in _SECTION.findall(doc):
        entry = rf"^[ \t]*(?::param (?:\S+ )?)?({name_pattern})(?: \(.*?\))?:"
        parts = re.split(
            rf"^({name_pattern})\b.*" if numpy else entry, google or numpy or sphinx, flags=re.M
        )
        descriptions |= {
            key: " ".join(text.split()) for key, text in zip(parts[1::2], parts[2::2], strict=True)
        }
    return descriptions


def validation_errors(value: Any, schema: Schema, path: str = "") -> Iterator[str]:
    """Yield a message for each way in which `value` violates `schema`. `path` names the value."""
    if options := schema.get("anyOf"):
        errors_by_option = [[*validation_errors(value, option, path)] for option in options]
        if all(errors_by_option):
            yield "; or ".join(errors[0] for errors in errors_by_option)
    elif "enum" in schema and value not in schema["enum"]:
        yield f"{path} has to be one of {', '.join(map(json.dumps, schema['enum']))}"
    elif type(value) not in _TYPES.get(schema.get("type", ""), (type(value),)):
        yield f"{path} has to be of the type {schema['type']}, not {json.dumps(value)[:100]}"
    elif isinstance(value, dict):
        yield from _object_errors(value, schema, f"{path}.".lstrip("."))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from validation_errors(item, schema.get("items", {}), f"{path}[{index}]")
    elif type(value) in (int, float):
        for name, (is_within, comparison) in _LIMITS.items():
            if isinstance(limit := schema.get(name), int | float) and not is_within(value, limit):
                yield f"{path} has to be {comparison} {limit}"


def _object_errors(value: Mapping[str, Any], schema: Schema, prefix: str) -> Iterator[str]:
    properties = schema.get("properties", {})
    required = schema.get("required", ())
    yield from (f"{prefix}{name} is missing" for name in required if name not in value)
    for name, item in value.items():
        if (item_schema := properties.get(name, schema.get("additionalProperties", True))) is False:
            allowed = ", ".join(properties) or "a call without any"
            yield f"there is no {prefix}{name}, only {allowed}"
        elif item_schema is not True and (item is not None or name in required):
            yield from validation_errors(item, item_schema, prefix + name)
