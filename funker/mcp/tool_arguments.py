"""Checks the arguments of a tool call before the function is called. Pure.

A misspelt name must never leave a parameter at its default. So every call is held to the names in
the tool's schema, even where the handler would ignore a field that comes from another caller.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from funker.mcp.normalization import normalize
from funker.mcp.portable_schema import resolve, variants_of
from funker.mcp.validation import has_type, is_allowed, validation_errors
from funker.spec.signature import Signature
from funker.spec.signature_schema import Schema

#: Maximum number of errors in one response.
MAX_ERRORS = 10
TOO_DEEP = "the arguments are nested too deeply"


def checked_arguments(
    given: Mapping[str, Any], schema: Schema, signature: Signature
) -> tuple[dict[str, Any], list[str]]:
    """Return a call's normalized arguments, and what is wrong with them."""
    try:
        arguments = normalize(given, schema, signature)
        if signature.is_typed:  # the handler validates the values
            return arguments, _first(_typed_name_errors(arguments, schema))
        unknown = _unknown_fields(arguments, [schema], schema, "")
        return arguments, _first(itertools.chain(validation_errors(arguments, schema), unknown))
    except RecursionError:
        return {}, [TOO_DEEP]


def _first(errors: Iterable[str]) -> list[str]:
    return [*itertools.islice(errors, MAX_ERRORS)]


def _typed_name_errors(arguments: dict[str, Any], schema: Schema) -> Iterator[str]:
    """Yield the unknown fields. Those of the only required model may stand at the top level."""
    required = schema.get("required", ())
    parameters = schema.get("properties", {})
    if len(required) == 1 and _is_closed(schema):
        (model,) = required
        options = _options([parameters.get(model, {})], schema)
        fields = {name for option in options for name in option.get("properties", ())}
        flat = {name: value for name, value in arguments.items() if name in fields}
        if flat and not isinstance(arguments.get(model), dict):
            others = {name: value for name, value in arguments.items() if name not in fields}
            arguments = {model: flat, **others}
        elif fields and model not in arguments:  # the handler might get an empty model
            yield f"{model} is missing"
    yield from _unknown_fields(arguments, [schema], schema, "")


def _unknown_fields(value: Any, schemas: list[Any], root: Schema, path: str) -> Iterator[str]:
    """Yield an error for each field that none of the schemas has, at any depth.

    All members of a union advance together, so each value is visited once.
    """
    if not isinstance(value, dict | list):
        return
    options = [option for option in _options(schemas, root) if has_type(value, option)]
    if not options or not all(options):  # a wrong type is for validation, and {} allows anything
        return
    if isinstance(value, list):
        for index, item in enumerate(value):
            if isinstance(item, dict | list):
                item_schemas = [_item_schema(option, index) for option in options]
                yield from _unknown_fields(item, item_schemas, root, f"{path}[{index}]")
        return
    prefix = f"{path}." if path else ""
    options = [option for option in options if _has_tags_of(value, option, root)] or options
    closest = min(options, key=lambda option: len(_unknown_names(value, option)))
    if unknown := _unknown_names(value, closest):
        known = ", ".join(closest["properties"]) or "a call without any"
        yield from (f"there is no {prefix}{name}, only {known}" for name in unknown)
        return
    options = [option for option in options if not _unknown_names(value, option)]
    for name, item in value.items():
        field_schemas = [_field_schema(option, name) for option in options]
        yield from _unknown_fields(item, field_schemas, root, prefix + name)


def _options(schemas: Iterable[Any], root: Schema) -> list[Schema]:
    """Resolve the schemas, and replace each union with its members."""
    options: list[Schema] = []
    seen: list[Any] = []
    pending = [*schemas]
    for schema in pending:
        if schema in seen:  # an alias may refer to itself
            continue
        seen.append(schema)
        resolved = resolve(schema, root) if isinstance(schema, dict) else {}
        if variants := variants_of(resolved):
            pending += variants
        else:
            options.append(resolved)
    return options


def _has_tags_of(value: Mapping[str, Any], schema: Schema, root: Schema) -> bool:
    """Whether an object's discriminators, and its other enums, are those of a model."""
    return all(
        is_allowed(value[name], resolve(field, root))
        for name, field in schema.get("properties", {}).items()
        if name in value and isinstance(field, dict)
    )


def _is_closed(schema: Schema) -> bool:
    """Whether the tool's published schema has `additionalProperties: false` for this object."""
    return "properties" in schema and schema.get("additionalProperties", False) is False


def _unknown_names(value: Mapping[str, Any], schema: Schema) -> list[str]:
    if not _is_closed(schema):
        return []
    return [name for name in value if name not in schema["properties"]]


def _field_schema(schema: Schema, name: str) -> Any:
    patterns = schema.get("patternProperties", {})
    others: Any = schema.get("additionalProperties") or next(iter(patterns.values()), {})
    return schema.get("properties", {}).get(name, others)


def _item_schema(schema: Schema, index: int) -> Any:
    leading = schema.get("prefixItems", ())
    return leading[index] if index < len(leading) else schema.get("items", {})
