"""Prepares values for validation, according to their JSON schema. Pure.

Queries and forms have only text, and JSON has no bytes. The schema tells which text stands for a
number, a list or bytes.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from funker.protocol import arguments
from funker_runtime.codec.data_urls import decode_data_url

Schema = dict[str, Any]

#: The formats of `bytes` and of pydantic's `Base64Bytes`.
BYTES_FORMATS = ("binary", "base64", "base64url")
#: A private keyword of an object's schema. It maps the name under which a Python caller sends a
#: model's field to the path from which the model reads it, if they differ.
SENT_AS = "x-sent-as"
#: The head of the data URL in which Python callers send `bytes`.
_PYTHON_BYTES_HEAD = "data:application/octet-stream;base64,"
_is_base64 = re.compile(rb"(?:[\w+/-]{4})*(?:[\w+/-]{2}==|[\w+/-]{3}=)?").fullmatch
_NULL = {"type": "null"}


class Schemas:
    """The schemas in a document, whose `$defs` resolve their references."""

    def __init__(self, document: Schema) -> None:
        self._definitions: dict[str, Schema] = document.get("$defs", {})

    def options(self, schema: Schema) -> list[Schema]:
        """Return the members of a union except null, or else the schema itself, resolved."""
        return [option for option in self._flatten(schema, ()) if option != _NULL]

    def _flatten(self, schema: Schema, resolving: tuple[str, ...]) -> Iterator[Schema]:
        if name := schema.get("$ref", "").rpartition("/")[2]:
            if name not in resolving:
                yield from self._flatten(self._definitions.get(name, {}), (*resolving, name))
        elif members := schema.get("anyOf") or schema.get("oneOf") or schema.get("allOf"):
            for member in members:
                yield from self._flatten(member, resolving)
        else:
            yield schema

    def ignores_blank(self, schema: Schema) -> bool:
        """Whether an empty text means "not given", as for a number, a date or an enum.

        For a `bool` it doesn't: `?dry_run` is refused, because its sender doesn't mean false.
        """
        options = self.options(schema)
        if options == [schema] and schema.get("type") == "boolean":
            return False
        return not any(
            option.get("type", "string") == "string"
            and option.keys().isdisjoint({"format", "enum", "const"})
            for option in options
        )

    def from_text(self, values: Sequence[Any], schema: Schema) -> Any:
        """Return the argument for a field that occurs once or several times in a query or form.

        Each value is text, or an uploaded file.
        """
        options = self.options(schema)
        array = next((option for option in options if option.get("type") == "array"), None)
        if len(values) == 1:
            if array is None or any(map(_is_text, options)):
                return _from_one_text(values[0], options)
            if isinstance(items := _from_one_text(values[0], options), list):
                return items
        return [
            _from_one_text(item, self.options(_item_schema(array or {}, index)))
            for index, item in enumerate(values)
        ]

    def with_bytes(self, value: Any, schema: Schema) -> Any:
        """Return the value with each data URL decoded where the schema expects bytes."""
        return self._rewritten(value, schema, _with_bytes)

    def with_model_names(self, value: Any, schema: Schema) -> Any:
        """Return a Python caller's value with its fields under the names that their models read."""
        return self._rewritten(value, schema, _with_model_names)

    def from_json_text(self, value: Any, schema: Schema) -> Any:
        """Return a list or an object for its JSON text, unless the schema allows text."""
        types = {option.get("type") for option in self.options(schema)}
        is_container = isinstance(value, str) and types <= {"array", "object"}
        return arguments.value(value) if is_container else value

    def unknown_fields(self, value: Any, schema: Schema, path: str = "") -> list[str]:
        """Return the paths of the fields that the schema lacks. In a union, the fewest count."""
        if not isinstance(value, dict | list):
            return []
        candidates = [
            self._unknown_in(value, option, path)
            for option in self.options(schema)
            if option.get("type") in (None, "object" if isinstance(value, dict) else "array")
        ]
        return min(candidates, key=len, default=[])

    def _unknown_in(
        self, value: dict[str, Any] | list[Any], option: Schema, path: str
    ) -> list[str]:
        unknown = []
        if isinstance(value, list):
            for index, item in enumerate(value):
                unknown += self.unknown_fields(item, _item_schema(option, index), path)
            return [*dict.fromkeys(unknown)]
        is_closed = "properties" in option and not option.get("additionalProperties")
        for name, item in value.items():
            item_path = f"{path}.{name!s:.100}".removeprefix(".")
            if is_closed and name not in option["properties"]:
                unknown.append(item_path)
            elif field := field_schema(option, name):
                unknown += self.unknown_fields(item, field, item_path)
        return unknown

    def _rewritten(
        self, value: Any, schema: Schema, rewrite: Callable[[Any, list[Schema]], Any]
    ) -> Any:
        """Apply `rewrite` to a value and the options of its schema, and then to its items."""
        options = self.options(schema)
        value = rewrite(value, options)
        for option in options:
            if isinstance(value, list | tuple) and option.get("type") == "array":
                value = type(value)(
                    self._rewritten(item, _item_schema(option, index), rewrite)
                    for index, item in enumerate(value)
                )
            elif isinstance(value, dict) and option.get("type") == "object":
                value = {
                    name: self._rewritten(item, field_schema(option, name), rewrite)
                    for name, item in value.items()
                }
        return value


def published(schema: Any) -> Any:
    """Return a schema without `SENT_AS`."""
    if isinstance(schema, dict):
        return {name: published(item) for name, item in schema.items() if name != SENT_AS}
    return [published(item) for item in schema] if isinstance(schema, list) else schema


def _with_bytes(value: Any, options: list[Schema]) -> Any:
    formats = {option.get("format") for option in options}
    if not isinstance(value, str | bytes) or formats.isdisjoint(BYTES_FORMATS):
        return value
    data = decode_data_url(value) if isinstance(value, str) else value
    if "binary" in formats or isinstance(data, str):
        return data
    # pydantic decodes `Base64Bytes`. Only Python's `bytes` and an upload may be encoded already.
    may_be_encoded = isinstance(value, bytes) or value.startswith(_PYTHON_BYTES_HEAD)
    if may_be_encoded and _is_base64(b"".join(data.split(b"\n")).replace(b"\r", b"")):
        return data
    return (base64.b64encode if "base64" in formats else base64.urlsafe_b64encode)(data).decode()


def _with_model_names(value: Any, options: list[Schema]) -> Any:
    if not isinstance(value, dict):
        return value
    renamed = dict(value)
    for option in options:
        # In a union, another member may read the field under this name.
        read_names = {
            name for other in options if other is not option for name in other.get("properties", ())
        }
        for name, (*parents, key) in option.get(SENT_AS, {}).items():
            if name in renamed and name not in read_names:
                target = renamed
                for parent in parents:
                    nested = target.get(parent)
                    target[parent] = dict(nested) if isinstance(nested, dict) else {}
                    target = target[parent]
                if key not in target:
                    target[key] = renamed.pop(name)
    return renamed


def field_schema(schema: Schema, name: str) -> Schema:
    """Return the schema of an object's field. {} accepts any value."""
    field = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
    return field if isinstance(field, dict) else {}


def _item_schema(array: Schema, index: int) -> Schema:
    leading = array.get("prefixItems", ())
    item = leading[index] if index < len(leading) else array.get("items")
    return item if isinstance(item, dict) else {}


def _is_text(option: Schema) -> bool:
    return option.get("type") == "string"


def _from_one_text(text: Any, options: Sequence[Schema]) -> Any:
    if not isinstance(text, str):
        return text
    for option in options:
        choices = option.get("enum", [option["const"]] if "const" in option else None)
        if text in choices if choices is not None else _is_text(option):
            return text
    is_number = any(option.get("type") in ("number", "integer") for option in options)
    return arguments.json_or_text(text) if is_number else arguments.value(text)
