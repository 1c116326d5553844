"""Checks tool arguments against the schemas that `signature_schema` generates. Pure."""

from __future__ import annotations

import functools
import json
import operator
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic_core import SchemaError, SchemaValidator, core_schema

from funker.spec.signature_schema import Schema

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
_NUMBER_LIMITS = {
    "minimum": (operator.ge, "be at least {}"),
    "exclusiveMinimum": (operator.gt, "be more than {}"),
    "maximum": (operator.le, "be at most {}"),
    "exclusiveMaximum": (operator.lt, "be less than {}"),
}
_STRING_LIMITS = {
    "minLength": (operator.ge, "have at least {} characters"),
    "maxLength": (operator.le, "have at most {} characters"),
}
_ARRAY_LIMITS = {
    "minItems": (operator.ge, "have at least {} items"),
    "maxItems": (operator.le, "have at most {} items"),
}


def has_type(value: Any, schema: Schema) -> bool:
    """Return whether a value has the schema's type, if it has one. 2.0 is an integer."""
    if schema.get("type") == "integer" and isinstance(value, float):
        return value.is_integer()
    return type(value) in _TYPES.get(schema.get("type", ""), (type(value),))


def is_among(value: Any, members: Iterable[Any]) -> bool:
    """Like `in`, but true isn't 1."""
    is_bool = isinstance(value, bool)
    return any(value == member and isinstance(member, bool) == is_bool for member in members)


def is_allowed(value: Any, schema: Schema) -> bool:
    """Return whether a value is the schema's constant or in its enum, if it has either."""
    if "const" in schema:
        return is_among(value, [schema["const"]])
    return "enum" not in schema or is_among(value, schema["enum"])


def unknown_field_error(path: str, known: Iterable[str]) -> str:
    return f"there is no {path}, only {', '.join(known) or 'a call without any'}"


def validation_errors(value: Any, schema: Schema, path: str = "") -> Iterator[str]:
    """Yield a message for each way in which `value` violates `schema`. `path` names the value."""
    if options := schema.get("anyOf"):
        first_errors = [next(validation_errors(value, option, path), "") for option in options]
        if all(first_errors):
            yield "; or ".join(first_errors)
            return
    if "enum" in schema and not is_among(value, schema["enum"]):
        yield f"{path} has to be one of {', '.join(map(_json, schema['enum']))}"
    elif not has_type(value, schema):
        yield f"{path} has to be of the type {schema['type']}, not {_json(value)[:100]}"
    elif isinstance(value, dict):
        yield from _object_errors(value, schema, f"{path}.".lstrip("."))
    elif isinstance(value, list):
        yield from _limit_errors(len(value), schema, path, _ARRAY_LIMITS)
        prefix = schema.get("prefixItems", ())
        for index, item in enumerate(value):
            item_schema = prefix[index] if index < len(prefix) else schema.get("items", {})
            yield from validation_errors(item, item_schema, f"{path}[{index}]")
    elif isinstance(value, str):
        yield from _limit_errors(len(value), schema, path, _STRING_LIMITS)
        validator = _pattern_validator(schema["pattern"]) if "pattern" in schema else None
        if validator is not None and not validator.isinstance_python(value):
            yield f"{path} has to match {schema['pattern']}"
    elif type(value) in (int, float):
        yield from _limit_errors(value, schema, path, _NUMBER_LIMITS)


def _object_errors(value: Mapping[str, Any], schema: Schema, prefix: str) -> Iterator[str]:
    properties = schema.get("properties", {})
    required = schema.get("required", ())
    yield from (f"{prefix}{name} is missing" for name in required if name not in value)
    for name, item in value.items():
        if (item_schema := properties.get(name, schema.get("additionalProperties", True))) is False:
            yield unknown_field_error(prefix + name, properties)
        elif item_schema is not True:
            yield from validation_errors(item, item_schema, prefix + name)


def _limit_errors(
    measure: float, schema: Schema, path: str, limits: Mapping[str, tuple[Any, str]]
) -> Iterator[str]:
    for keyword, (is_within, wording) in limits.items():
        if isinstance(limit := schema.get(keyword), int | float) and not is_within(measure, limit):
            yield f"{path} has to {wording.format(limit)}"


@functools.lru_cache(256)
def _pattern_validator(pattern: str) -> SchemaValidator | None:
    """Compile a pattern with pydantic's engine, or return None if it can't.

    Unlike `re`, that engine runs in linear time, so no argument can stall the gateway.
    """
    try:
        return SchemaValidator(core_schema.str_schema(pattern=pattern))
    except SchemaError:
        return None


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
