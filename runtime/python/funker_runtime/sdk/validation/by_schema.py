"""Prepares values for validation, according to their JSON schema. Pure.

Queries and forms have only text, and JSON has no bytes. The schema tells which text stands for a
number, a list or bytes.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import unquote_to_bytes

from funker.protocol.arguments import value as parse_text
from funker_runtime.codec.errors import InvalidArguments

Schema = dict[str, Any]

#: Matches the head of a data URL: base64 with any media type, or else with an explicit one.
_DATA_URL_HEAD = re.compile(r"data:[^,\s]*(?P<base64>;base64),|data:[\w.+-]+/[^,\s]+,")
#: The formats of `bytes` and of pydantic's `Base64Bytes`.
BYTES_FORMATS = ("binary", "base64", "base64url")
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
        options = self.options(schema)
        if isinstance(value, str):
            is_binary = any(option.get("format") in BYTES_FORMATS for option in options)
            return decode_data_url(value) if is_binary else value
        for option in options:
            if isinstance(value, list) and option.get("type") == "array":
                value = [
                    self.with_bytes(item, _item_schema(option, index))
                    for index, item in enumerate(value)
                ]
            elif isinstance(value, dict) and option.get("type") == "object":
                value = {
                    name: self.with_bytes(item, field_schema(option, name))
                    for name, item in value.items()
                }
        return value


def field_schema(schema: Schema, name: str) -> Schema:
    """Return the schema of an object's field. {} accepts any value."""
    field = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
    return field if isinstance(field, dict) else {}


def decode_data_url(text: str) -> bytes | str:
    """Return the bytes of a data URL. Any other text is returned unchanged.

    Raises `InvalidArguments` for invalid base64.
    """
    if (head := _DATA_URL_HEAD.match(text)) is None:
        return text
    data = unquote_to_bytes(text[head.end() :].encode(errors="replace"))
    if not head["base64"]:
        return data
    digits = b"".join(data.split()).rstrip(b"=")
    try:
        return binascii.a2b_base64(digits + b"=" * (-len(digits) % 4), strict_mode=True)
    except binascii.Error:
        raise InvalidArguments("a data URL isn't valid base64") from None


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
    return parse_text(text)
