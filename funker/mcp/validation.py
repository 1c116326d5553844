"""Checks values against JSON Schemas. It never fetches a `$ref`. Pure."""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from pydantic_core import SchemaError, SchemaValidator, core_schema

from funker.spec.signature_schema import Schema

if TYPE_CHECKING:
    import jsonschema_rs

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
#: Errors are listed only up to this many values. The library collects all of them at once, at
#: about 10 µs each, and the gateway serves nobody meanwhile.
_MAX_EXPLAINED_VALUES = 5000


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


def is_valid(value: Any, schema: Schema) -> bool:
    """Whether a value is known to satisfy a schema, including its formats."""
    try:
        return _validator(schema, checks_formats=True).is_valid(value)
    except ValueError:  # the library can't read the schema or the value
        return False


def validation_errors(arguments: Any, schema: Schema) -> list[str]:
    """Return a message for each way in which a call's arguments violate their schema.

    Unknown fields are left to the caller, whose message can list the known ones.
    """
    try:
        validator = _validator(schema, checks_formats=False)
        if validator.is_valid(arguments):
            return []
        if _count_values(arguments) > _MAX_EXPLAINED_VALUES:
            return ["the arguments don't match the tool's schema"]
        errors = validator.iter_errors(arguments)
        return [_message(error) for error in errors if error.kind.name != "additionalProperties"]
    except ValueError as error:  # a lone surrogate, or deep nesting
        return [f"the arguments can't be checked: {error}"]


def _validator(schema: Schema, *, checks_formats: bool) -> jsonschema_rs.Draft202012Validator:
    import jsonschema_rs  # takes memory that a gateway without tools can save

    return jsonschema_rs.Draft202012Validator(
        schema,
        offline=True,
        validate_formats=checks_formats,
        keywords={"pattern": _Pattern},
        mask="the value",
    )


def _message(error: jsonschema_rs.ValidationError) -> str:
    if options := getattr(error.kind, "context", None):  # a union
        return "; or ".join(_message(errors[0]) for errors in options if errors)
    steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.instance_path)
    path = "".join(steps).removeprefix(".")
    return f"{path}: {error.message}" if path else error.message


def _count_values(value: Any) -> int:
    children = value.values() if isinstance(value, dict) else value
    return 1 + sum(map(_count_values, children)) if isinstance(value, dict | list) else 1


class _Pattern:
    r"""The keyword `pattern` as in pydantic, whose `\w` also matches letters outside of ASCII."""

    def __init__(self, parent_schema: Schema, value: Any, schema_path: list[str | int]) -> None:  # noqa: ARG002
        self._pattern = value

    def validate(self, instance: Any) -> None:
        validator = _pattern_validator(self._pattern)
        if isinstance(instance, str) and validator and not validator.isinstance_python(instance):
            raise ValueError(f"the value does not match {self._pattern}")


@functools.lru_cache(256)
def _pattern_validator(pattern: str) -> SchemaValidator | None:
    """Compile a pattern with pydantic's engine, or return None if it can't.

    Unlike `re`, that engine runs in linear time, so no argument can stall the gateway.
    """
    try:
        return SchemaValidator(core_schema.str_schema(pattern=pattern))
    except SchemaError:
        return None
