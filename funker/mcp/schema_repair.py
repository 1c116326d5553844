"""Removes from a function's schema whatever isn't valid JSON Schema. Pure.

A handler's code can put anything there: `Field(ge="a")`, `json_schema_extra`, or a class with a
schema of its own. Clients reject a whole document, with all functions, for one invalid keyword.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from funker.mcp.subschemas import LIST_KEYWORDS, MAP_KEYWORDS, SCHEMA_KEYWORDS, map_subschemas
from funker.spec.signature import strict_json
from funker.spec.signature_schema import Schema

_TYPES = ("string", "integer", "number", "boolean", "array", "object", "null")
_ESCAPE = r"\\(?:[dDwWsSnrtfv^$\\.*+?()\[\]{}|/]|x\w\w|u\w{4})"
#: The tokens that Python shares with JavaScript's Unicode mode, in which validators read patterns.
_SHARED_TOKEN = re.compile(
    rf"""{_ESCAPE} | \\[bB]
        | \[ (?! \^\] ) (?: {_ESCAPE} | \\- | [^\\\[\]] )+ \]
        | \( (?: \?[:=!] | \?<[=!] | (?! \? ) )
        | (?: [*+?] | \{{ \d+ (?:,\d*)? \}} ) (?! \+ )
        | [^\\\[\]{{}}(*+?]""",
    re.VERBOSE,
)


class Repaired(NamedTuple):
    schema: Schema
    #: The removed keywords with their values, such as `minimum: "a"`.
    omitted: list[str]


def repair(root: Mapping[str, Any]) -> Repaired:
    """Return a valid schema whose references all lead to its own `$defs`."""
    root = strict_json(root)
    definitions = root["$defs"] if isinstance(root.get("$defs"), dict) else {}
    references = [f"#/$defs/{name}" for name in definitions if not re.search("[/~%#]", name)]
    checks = _CHECKS | {"$ref": references.__contains__}
    omitted = []

    def visit(schema: Any) -> Schema:
        if not isinstance(schema, dict):
            return {"not": {}} if schema is False else {}
        kept = {}
        for keyword, value in schema.items():
            if checks.get(keyword, _is_plain_value)(value):
                kept[keyword] = value
            elif value is not None and keyword not in ("$defs", "$schema"):
                omitted.append(f"{keyword}: {json.dumps(value):.40}")
        return map_subschemas(kept, visit)

    schema = visit(root)
    if definitions:
        schema["$defs"] = {name: visit(definition) for name, definition in definitions.items()}
    return Repaired(schema, [*dict.fromkeys(omitted)])


def is_valid_pattern(pattern: str) -> bool:
    """Whether validators in other languages can read a regular expression."""
    try:
        return not _SHARED_TOKEN.sub("", pattern) and bool(re.compile(pattern))
    except re.error, OverflowError, RecursionError:
        return False


def _is_plain_value(value: Any) -> bool:
    """Whether a value has nothing that tools would try to resolve as a reference."""
    return '"$ref":' not in json.dumps(value)


def _is_names(value: Any) -> bool:
    are_texts = isinstance(value, list) and all(isinstance(name, str) for name in value)
    return are_texts and len({*value}) == len(value)


def _is_type(value: Any) -> bool:
    return value in _TYPES or (_is_names(value) and value and {*value} <= {*_TYPES})


def _is_discriminator(value: Any) -> bool:
    return (
        isinstance(value, dict)
        and value.keys() <= {"propertyName", "mapping"}
        and isinstance(value.get("propertyName"), str)
        and isinstance(value.get("mapping", {}), dict)
    )


def _for(keywords: str, check: Callable[[Any], bool]) -> dict[str, Callable[[Any], bool]]:
    return dict.fromkeys(keywords.split(), check)


#: By keyword, whether a value is valid. Other keywords are annotations, and may have any value.
_CHECKS: dict[str, Callable[[Any], bool]] = {
    **dict.fromkeys(SCHEMA_KEYWORDS, lambda value: isinstance(value, dict | bool)),
    **dict.fromkeys(LIST_KEYWORDS, lambda value: isinstance(value, list) and bool(value)),
    **dict.fromkeys(MAP_KEYWORDS, lambda value: isinstance(value, dict)),
    **_for(
        "title description format pattern contentEncoding contentMediaType $comment",
        lambda value: isinstance(value, str),
    ),
    **_for(
        "minimum maximum exclusiveMinimum exclusiveMaximum",
        lambda value: type(value) in (int, float),
    ),
    **_for(
        "minLength maxLength minItems maxItems minProperties maxProperties minContains maxContains",
        lambda value: type(value) is int and value >= 0,
    ),
    **_for("uniqueItems deprecated readOnly writeOnly", lambda value: isinstance(value, bool)),
    **_for("enum examples", lambda value: isinstance(value, list) and _is_plain_value(value)),
    # These would change how the enclosing document is read, or belong to other dialects.
    **_for(
        "$defs $id $schema $anchor $dynamicAnchor $dynamicRef $recursiveAnchor $recursiveRef "
        "$vocabulary definitions dependencies xml externalDocs",
        lambda _: False,
    ),
    "type": _is_type,
    "required": _is_names,
    "dependentRequired": lambda value: (
        isinstance(value, dict) and all(map(_is_names, value.values()))
    ),
    "multipleOf": lambda value: type(value) in (int, float) and value > 0,
    "patternProperties": lambda value: (
        isinstance(value, dict) and all(map(is_valid_pattern, value))
    ),
    "discriminator": _is_discriminator,
}
