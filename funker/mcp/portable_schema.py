"""Rewrites a JSON schema in the subset that OpenAI, Gemini and Anthropic all accept. Pure.

A provider rejects a whole request if one tool's schema has something that it doesn't support:

- Gemini: `$ref`, `const`, `oneOf`, exclusive limits, and enums of anything but strings.
- OpenAI: arrays without `items`. In strict mode also schemas without a type, `oneOf`, `allOf`,
  `uniqueItems`, most formats, lookaround in patterns, and objects with arbitrary keys.
- Anthropic: property names beyond `_PROPERTY_NAME`. In strict mode also recursion, and objects with
  arbitrary keys.

A constraint that can't stay a keyword becomes a sentence in the description. The providers
contradict each other on `required`, `additionalProperties` and limits, so their SDKs adjust these.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from funker.mcp.schema_repair import is_valid_pattern
from funker.spec.signature_schema import UNLISTED, Schema

#: OpenAI's limits for a schema in strict mode.
MAX_DEPTH = 10
MAX_ENUM_VALUES = 1000
#: Limits inlining, which grows exponentially if each model refers to the next one several times.
MAX_INLINED_REFERENCES = 200

_PROPERTY_NAME = re.compile(r"[a-zA-Z0-9_.-]{1,64}")
_NULL = {"type": "null"}
_SCALARS = [{"type": "string"}, {"type": "number"}, {"type": "boolean"}]
#: Replaces the empty schema, which has no type.
ANY_VALUE: Schema = {
    "anyOf": [
        *_SCALARS,
        {"type": "array", "items": {"anyOf": [*_SCALARS, {"type": "object"}]}},
        {"type": "object"},
    ]
}
_JSON_TYPES = {
    str: "string",
    bool: "boolean",
    int: "integer",
    float: "number",
    list: "array",
    dict: "object",
    type(None): "null",
}
_COPIED_KEYWORDS = ("minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems")
_FORMATS = ("date-time", "date", "time", "duration", "email", "hostname", "ipv4", "ipv6", "uuid")
#: Lookaround, named groups, flags, backreferences, and escapes that differ between regex engines.
_UNPORTABLE_REGEX = re.compile(r"\(\?[^:]|\\[1-9AbBpPzZ]")
#: The start of the pattern that pydantic generates for a `Decimal`, which tells a model nothing.
_DECIMAL_PATTERN = "^(?!^[-+.]*$)"
#: Keywords that become a sentence in the description.
_SENTENCES = {
    "multipleOf": "A multiple of {}.",
    "minProperties": "At least {} keys.",
    "maxProperties": "At most {} keys.",
    "examples": "Examples: {}.",
}
_BYTES_SENTENCE = "Text, or bytes as a data URL: data:image/png;base64,…"


class PortableSchema(NamedTuple):
    schema: Schema
    #: What a provider may still reject, and how to fix it.
    problems: list[str]


def portable_schema(schema: Schema) -> PortableSchema:
    """Rewrite the object schema of a tool's arguments."""
    rewriter = _Rewriter(schema)
    rewritten = rewriter.rewrite_fields(schema, _Location())
    if rewriter.enum_values > MAX_ENUM_VALUES:
        rewriter.problems.append(
            f"its enums have {rewriter.enum_values} values, and OpenAI's strict mode allows "
            f"{MAX_ENUM_VALUES}. Use `str` for the largest"
        )
    return PortableSchema(rewritten, [*dict.fromkeys(rewriter.problems)])


def resolve(schema: Schema, root: Schema) -> Schema:
    """Replace a schema's own `$ref` with its target. Keywords next to the reference win."""
    for _ in range(MAX_DEPTH):  # an alias may refer to another alias, or to itself
        if len(schema.get("allOf", ())) == 1:
            target = schema["allOf"][0]
            schema = {**target, **_without(schema, "allOf")}
        elif "$ref" in schema:
            target = root.get("$defs", {}).get(schema["$ref"].rpartition("/")[2], {})
            schema = {**target, **_without(schema, "$ref")}
        else:
            break
    return schema


def variants_of(schema: Schema) -> list[Schema]:
    """Return the members of a union, or [] for any other schema."""
    if isinstance(types := schema.get("type"), list):
        return [{"type": name} for name in types]
    return [*schema.get("anyOf", ()), *schema.get("oneOf", ())]


class _Location(NamedTuple):
    #: The name of a value in messages, such as `order.items[]`.
    path: str = ""
    #: The number of enclosing objects.
    depth: int = 0
    #: The references that are being inlined.
    references: tuple[str, ...] = ()

    def field(self, name: str) -> _Location:
        return self._replace(path=f"{self.path}.{name}".lstrip("."), depth=self.depth + 1)

    def item(self) -> _Location:
        return self._replace(path=f"{self.path}[]")


class _Rewriter:
    def __init__(self, root: Schema) -> None:
        self.problems: list[str] = []
        self.enum_values = 0
        self._root = root
        self._inlined = 0

    def rewrite_fields(self, schema: Schema, location: _Location) -> Schema:
        """Rewrite an object with named fields."""
        if location.depth == MAX_DEPTH:
            self.problems.append(
                f"`{location.path}` is nested more than {MAX_DEPTH} levels deep, which OpenAI's "
                "strict mode rejects. Flatten it"
            )
        required = schema.get("required", [])
        properties = {}
        for name, field in schema.get("properties", {}).items():
            field_location = location.field(name)
            if not _PROPERTY_NAME.fullmatch(name):
                self.problems.append(
                    f"Anthropic rejects the name `{field_location.path}`. Use at most 64 ASCII "
                    "letters, digits and underscores"
                )
            rewritten = self._rewrite(field, field_location)
            can_omit_null = name not in required and "default" not in rewritten
            properties[name] = _without_null(rewritten) if can_omit_null else rewritten
        # Strict clients reject `additionalProperties: true`, but close an object without it.
        is_open = schema.get("additionalProperties", False) is not False
        closed = {} if is_open else {"additionalProperties": False}
        return {"type": "object", "properties": properties, "required": required, **closed}

    def _rewrite(self, schema: Schema | bool, location: _Location) -> Schema:
        if isinstance(schema, bool):
            schema = {}
        if reference := schema.get("$ref"):
            if placeholder := self._placeholder(reference, location):
                return _described(placeholder, schema.get("description"))
            location = location._replace(references=(*location.references, reference))
        schema = resolve(schema, self._root)
        if variants := variants_of(schema):
            # pydantic puts some constraints of a union next to it.
            shared = _without(schema, "anyOf", "oneOf", "type", "description", "default")
            members = [
                _NULL if variant.get("type") == "null" else {**shared, **variant}
                for variant in [variant for variant in variants if UNLISTED not in variant] or [{}]
            ]
            rewritten = _union(self._rewrite(member, location) for member in members)
        elif "const" in schema or "enum" in schema:
            rewritten = self._rewrite_enum(schema.get("enum") or [schema.get("const")])
        elif schema.get("type") == "object":
            rewritten = self._rewrite_object(schema, location)
        elif schema.get("type") == "array":
            rewritten = self._rewrite_array(schema, location)
        elif "type" in schema:
            rewritten = _rewrite_scalar(schema)
        else:
            rewritten = copy.deepcopy(ANY_VALUE)
        if schema.get("default") is not None:
            rewritten["default"] = schema["default"]
        sentences = [
            sentence.format(_json(schema[keyword]))
            for keyword, sentence in _SENTENCES.items()
            if keyword in schema and not variants
        ]
        return _described(rewritten, schema.get("description"), *sentences)

    def _placeholder(self, reference: str, location: _Location) -> Schema | None:
        """Return what stands for a reference that can't be inlined, or None if it can."""
        name = reference.rpartition("/")[2]
        self._inlined += 1
        if reference in location.references:
            self.problems.append(
                f"`{location.path}` is recursive, which Gemini and Anthropic's strict mode can't "
                "express. Use a flat list with ids"
            )
            text = f"Another {name}, with the same structure as the enclosing one."
        elif self._inlined > MAX_INLINED_REFERENCES:
            self.problems.append(
                f"it has more than {MAX_INLINED_REFERENCES} nested models, and the rest are left "
                "out. Use fewer"
            )
            text = f"A {name}."
        else:
            return None
        is_object = resolve({"$ref": reference}, self._root).get("type") == "object"
        return _described({"type": "object"} if is_object else copy.deepcopy(ANY_VALUE), text)

    def _rewrite_enum(self, values: list[Any]) -> Schema:
        values_by_type: dict[str, list[Any]] = {}
        for value in values:
            values_by_type.setdefault(_JSON_TYPES[type(value)], []).append(value)
        variants: list[Schema] = []
        for name, members in values_by_type.items():
            if name == "string":
                self.enum_values += len(members)
                variants.append({"type": name, "enum": members})
            elif name == "null":
                variants.append(dict(_NULL))
            else:
                items = {"items": copy.deepcopy(ANY_VALUE)} if name == "array" else {}
                text = f"One of {', '.join(map(_json, members))}."
                variants.append({"type": name, **items, "description": text})
        return _union(variants)

    def _rewrite_object(self, schema: Schema, location: _Location) -> Schema:
        if "properties" in schema:
            return self.rewrite_fields(schema, location)
        self.problems.append(
            f"`{location.path}` has arbitrary keys, which the strict modes of OpenAI and Anthropic "
            "can't express. Use a `TypedDict`, a model, or a list of them"
        )
        patterns = schema.get("patternProperties", {})
        values = schema.get("additionalProperties") or next(iter(patterns.values()), True)
        rewritten: Schema = {"type": "object"}
        if isinstance(values, dict) and values:
            rewritten["additionalProperties"] = self._rewrite(values, location.item())
        keys = resolve(schema.get("propertyNames", {}), self._root).get("enum")
        return _described(
            rewritten,
            keys and f"The keys are among {', '.join(map(_json, keys))}.",
            *(f"The keys match {pattern}" for pattern in patterns),
        )

    def _rewrite_array(self, schema: Schema, location: _Location) -> Schema:
        members = schema.get("prefixItems") or [schema.get("items", {})]
        items = [self._rewrite(member, location.item()) for member in members]
        is_mixed = any(item != items[0] for item in items)
        order = ", ".join(item.get("type", "any") for item in items)
        return _described(
            {"type": "array", "items": _union(items), **_copied_keywords(schema)},
            is_mixed and f"The items are, in this order: {order}.",
            schema.get("uniqueItems") and "The items are unique.",
        )


def _rewrite_scalar(schema: Schema) -> Schema:
    rewritten = {"type": schema["type"], **_copied_keywords(schema)}
    sentences = []
    for exclusive, inclusive, step, comparison in (
        ("exclusiveMinimum", "minimum", 1, "More"),
        ("exclusiveMaximum", "maximum", -1, "Less"),
    ):
        if (limit := schema.get(exclusive)) is None:
            continue
        if schema["type"] == "integer" and isinstance(limit, int):
            rewritten[inclusive] = limit + step
        else:
            sentences.append(f"{comparison} than {limit}.")
    if (format := schema.get("format")) in _FORMATS:
        rewritten["format"] = format
    elif format:
        sentences.append(_BYTES_SENTENCE if format == "binary" else f"Format: {format}.")
    pattern = schema.get("pattern", "")
    if pattern and is_valid_pattern(pattern) and not _UNPORTABLE_REGEX.search(pattern):
        rewritten["pattern"] = pattern
    elif pattern and not pattern.startswith(_DECIMAL_PATTERN):
        sentences.append(f"Matches {pattern}")
    return _described(rewritten, " ".join(sentences))


def _union(schemas: Iterable[Schema]) -> Schema:
    """Return a flat union without duplicates, or its only member."""
    members: list[Schema] = []
    for schema in schemas:
        for member in schema.get("anyOf", [schema]):
            if member not in members:
                members.append(member)
    if {"type": "number"} in members:
        members = [member for member in members if member != {"type": "integer"}]
    return dict(members[0]) if len(members) == 1 else {"anyOf": members}


def _without_null(schema: Schema) -> Schema:
    """Remove `null` from the schema of an optional field, which a model can omit instead."""
    members = [member for member in schema.get("anyOf", ()) if member != _NULL]
    return _described(_union(members), schema.get("description")) if members else schema


def _described(schema: Schema, *sentences: object) -> Schema:
    """Put the nonempty sentences in front of a schema's description."""
    text = " ".join(str(part) for part in (*sentences, schema.get("description")) if part)
    return {**schema, "description": text} if text else schema


def _copied_keywords(schema: Schema) -> Schema:
    return {keyword: schema[keyword] for keyword in _COPIED_KEYWORDS if keyword in schema}


def _without(schema: Mapping[str, Any], *keywords: str) -> Schema:
    return {keyword: value for keyword, value in schema.items() if keyword not in keywords}


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
