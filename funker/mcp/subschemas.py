"""Visits the schemas within a JSON schema. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from funker.spec.signature_schema import Schema

#: The keywords whose values are a schema, a list of schemas, and schemas by name.
_SCHEMA_KEYWORDS = ("items", "additionalProperties", "propertyNames", "contentSchema", "not")
_LIST_KEYWORDS = ("anyOf", "oneOf", "allOf", "prefixItems")
_MAP_KEYWORDS = ("properties", "patternProperties")


def map_subschemas(schema: Schema, function: Callable[[Schema], Any]) -> Schema:
    """Return a copy with the function applied to each direct subschema, except `$defs`."""

    def apply(child: Any) -> Any:
        return child if isinstance(child, bool) else function(child)

    mapped = dict(schema)
    for keyword, value in schema.items():
        if keyword in _SCHEMA_KEYWORDS:
            mapped[keyword] = apply(value)
        elif keyword in _LIST_KEYWORDS:
            mapped[keyword] = [*map(apply, value)]
        elif keyword in _MAP_KEYWORDS:
            mapped[keyword] = {name: apply(child) for name, child in value.items()}
    return mapped
