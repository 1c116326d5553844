"""Corrects two habits of MCP clients in a tool's arguments. Pure.

In strict mode a model has to send every field, so it sends `null` for those that it would omit. And
some clients send all numbers as floats, although JSON Schema counts 2.0 as an integer.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from funker.mcp.portable_schema import resolve, variants_of
from funker.mcp.validation import has_type, is_allowed
from funker.spec.signature import Signature
from funker.spec.signature_schema import Schema

#: Matches an annotation without a known schema if it allows None.
_ALLOWS_NONE = re.compile(r"\b(?:Any|object|None|Optional|JsonValue)\b")


def normalize(arguments: Mapping[str, Any], schema: Schema, signature: Signature) -> dict[str, Any]:
    """Drop `null` for optional fields that don't allow it, and convert whole numbers to `int`.

    Invalid values are left for validation.
    """
    normalized: dict[str, Any] = _normalize(dict(arguments), schema, schema)
    for parameter in signature.parameters or ():
        field = schema.get("properties", {}).get(parameter.name)
        if field is None or parameter.required or normalized.get(parameter.name, ...) is not None:
            continue
        # A schema without a type is also that of a missing or imported annotation.
        if _is_untyped(resolve(field, schema)) and not _ALLOWS_NONE.search(parameter.type):
            del normalized[parameter.name]
    return normalized


def _normalize(value: Any, schema: Schema | bool, root: Schema) -> Any:
    if isinstance(schema, bool) or not isinstance(value, dict | list | float):
        return value
    schema = _matching_variant(value, schema, root) or {}
    if isinstance(value, float):
        is_integer = schema.get("type") == "integer" or any(
            type(member) is int and member == value for member in schema.get("enum", ())
        )
        return int(value) if is_integer else value
    if isinstance(value, list):
        prefix = schema.get("prefixItems", ())
        rest = schema.get("items", True)
        return [
            _normalize(item, prefix[index] if index < len(prefix) else rest, root)
            for index, item in enumerate(value)
        ]
    properties = schema.get("properties", {})
    normalized = {}
    for name, item in value.items():
        field = properties.get(name, schema.get("additionalProperties", True))
        is_optional = name in properties and name not in schema.get("required", ())
        if item is None and is_optional and _matching_variant(None, field, root) is None:
            continue
        normalized[name] = _normalize(item, field, root)
    return normalized


def _matching_variant(value: Any, schema: Schema, root: Schema) -> Schema | None:
    """Return the schema, or the member of a union, that a value is meant for, if any.

    Looks only at the top level of the value, so that normalization takes linear time.
    """
    schema = resolve(schema, root)
    if not (variants := variants_of(schema)):
        return schema if has_type(value, schema) and is_allowed(value, schema) else None
    candidates = [_matching_variant(value, variant, root) for variant in variants]
    matches = [candidate for candidate in candidates if candidate is not None]
    if isinstance(value, dict):
        return min(matches, key=lambda match: _mismatches(value, match, root), default=None)
    return matches[0] if matches else None


def _mismatches(value: Mapping[str, Any], schema: Schema, root: Schema) -> tuple[int, int]:
    """Count an object's wrong discriminators, and its missing or unknown fields."""
    properties = schema.get("properties", {})
    wrong = sum(
        not is_allowed(value[name], resolve(field, root))
        for name, field in properties.items()
        if value.get(name) is not None
    )
    missing = sum(name not in value for name in schema.get("required", ()))
    unknown = sum(name not in properties for name in value) if properties else 0
    return wrong, missing + unknown


def _is_untyped(schema: Schema) -> bool:
    return not {"type", "anyOf", "oneOf", "enum", "const"} & schema.keys()
