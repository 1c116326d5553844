"""Describes functions as MCP tools with JSON Schema. Pure.

All information comes from the label that stores a function's signature.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Any

from funker.mcp import docstrings
from funker.mcp.portable_schema import PortableSchema, portable_schema, resolve
from funker.mcp.schema_repair import repair
from funker.mcp.tool_output import tool_output
from funker.spec.signature import BODY_ANNOTATIONS, Parameter, Signature
from funker.spec.signature_schema import Schema, Types, of_annotation, of_value

#: Length limit of a tool's name. Clients add a prefix such as `mcp__funker__`, and LLM providers
#: allow 64 characters in total.
MAX_NAME_LENGTH = 48
#: Matches what makes an annotation optional, in `X | None` and `Optional[X]`.
_OPTIONAL = re.compile(r"^None \| | \| None$|^(?:\w+\.)?Optional\[(.*)\]$")


def tool_name(function: str) -> str:
    if len(function) <= MAX_NAME_LENGTH:
        return function
    return f"{function[: MAX_NAME_LENGTH - 7]}_{sha256(function.encode()).hexdigest()[:6]}"


def tool_definition(function: str, signature: Signature, *, is_idempotent: bool) -> dict[str, Any]:
    """Return a function's entry in the result of `tools/list`."""
    hints = {"readOnlyHint": signature.tool == "reads", "idempotentHint": is_idempotent}
    output = tool_output(signature)
    return {
        "name": tool_name(function),
        "description": docstrings.description(signature.doc) or f"Call the function {function}.",
        "inputSchema": _input_schema(signature).schema,
        **({"outputSchema": output.schema} if output else {}),
        "annotations": {name: True for name, applies in hints.items() if applies},
    }


def provider_warnings(function: str, signature: Signature) -> list[str]:
    """Return a warning for each part of a tool's schema that an LLM provider would reject."""
    if not signature.is_tool:
        return []
    return [
        f"{function} as an MCP tool: {problem}, or deploy with `--tool off`"
        for problem in _input_schema(signature).problems
    ]


def omitted_keywords(signature: Signature) -> list[str]:
    """Return the keywords that are left out of a function's schemas, because they are invalid."""
    schemas = _declared_schema(signature, with_references=False), signature.result_schema
    return [*dict.fromkeys(keyword for schema in schemas for keyword in repair(schema).omitted)]


def arguments_schema(signature: Signature, *, with_references: bool = False) -> Schema:
    """Return the exact schema of a function's arguments. Models get a simplified one.

    `with_references` puts the classes of a handler without pydantic's schema into `$defs`, too.
    """
    schema = repair(_declared_schema(signature, with_references=with_references)).schema
    return resolve(schema, schema)


def _declared_schema(signature: Signature, *, with_references: bool) -> Schema:
    if signature.schema:
        # pydantic omits the keyword if `**kwargs` takes any value.
        return {
            **({"additionalProperties": True} if signature.takes_more else {}),
            **signature.schema,
        }
    references = {name: {"$ref": f"#/$defs/{name}"} for name in signature.types}
    types = references if with_references else signature.types
    parameters = {parameter.name: parameter for parameter in signature.parameters or ()}
    return {
        "type": "object",
        "properties": {
            name: _parameter_schema(parameter, types) for name, parameter in parameters.items()
        },
        "required": [name for name, parameter in parameters.items() if parameter.required],
        "additionalProperties": signature.parameters is None or signature.takes_more,
        "$defs": signature.types if with_references else {},
    }


def is_file(parameter: Parameter) -> bool:
    """Return whether a parameter takes bytes or a file object, possibly optional."""
    return _OPTIONAL.sub(r"\1", parameter.type) in BODY_ANNOTATIONS


def _parameter_schema(parameter: Parameter, types: Types) -> Schema:
    if parameter.type:
        schema = of_annotation(parameter.type, types)
    elif type(parameter.default) is int:  # `scale=1` may well take 1.5
        schema = {"anyOf": [{"type": "integer"}, {"type": "number"}]}
    elif isinstance(parameter.default, dict):
        schema = {}
    else:
        schema = of_value(parameter.default)
    if is_file(parameter):
        schema["format"] = "binary"
    return schema if parameter.default is None else {**schema, "default": parameter.default}


def _input_schema(signature: Signature) -> PortableSchema:
    descriptions = docstrings.parameter_descriptions(signature.doc)
    schema = arguments_schema(signature)
    properties = {
        name: {**field, "description": descriptions[name]} if descriptions.get(name) else field
        for name, field in schema.get("properties", {}).items()
    }
    try:
        rewritten, problems = portable_schema({**schema, "properties": properties})
    except AttributeError, LookupError, TypeError, RecursionError:  # must not hide other tools
        problem = "its schema can't be rewritten, so models see no parameters. Simplify it"
        return PortableSchema({"type": "object", "properties": {}}, [problem])
    return PortableSchema(repair(rewritten).schema, problems)  # inlining has made it deeper
