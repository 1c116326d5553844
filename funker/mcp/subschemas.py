"""Visits the schemas within a JSON schema. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from funker.spec.signature_schema import Schema

#: The keywords whose values are a schema, a list of schemas, and schemas by name.
SCHEMA_KEYWORDS = (
    *("items", "additionalProperties", "propertyNames", "contentSchema", "not", "contains"),
    *("if", "then", "else", "unevaluatedItems", "unevaluatedProperties"),
)
LIST_KEYWORDS = ("anyOf", "oneOf", "allOf", "prefixItems")
MAP_KEYWORDS = ("properties", "patternProperties", "dependentSchemas")


def map_subschemas(schema: Schema, function: Callable[[Schema], Any]) -> Schema:
    """Return a copy with the function applied to each direct subschema, except `$defs`.

    A boolean `additionalProperties` stays as it is.
    """
    mapped = dict(schema)
    for keyword, value in schema.items():
        if keyword == "additionalProperties" and isinstance(value, bool):
            continue
        if keyword in SCHEMA_KEYWORDS:
            mapped[keyword] = function(value)
        elif keyword in LIST_KEYWORDS:
            mapped[keyword] = [*map(function, value)]
        elif keyword in MAP_KEYWORDS:
            mapped[keyword] = {name: function(child) for name, child in value.items()}
    return mapped
