"""Converts text to `bool`, `int`, `float`, `str` and their lists, by FastAPI's rules. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from funker_runtime.codec.errors import InvalidArguments

_BOOLEANS = {
    **dict.fromkeys(("1", "on", "t", "true", "y", "yes"), True),
    **dict.fromkeys(("0", "off", "f", "false", "n", "no"), False),
}


class PlainType(NamedTuple):
    scalar: type
    is_list: bool = False
    is_optional: bool = False

    def convert(self, name: str, fields: Sequence[tuple[str, Any]], fallback: Any) -> Any:
        """Return the argument for the fields with this name, or `fallback` if they don't fit.

        Each field has its text, and its value as JSON or else the text again.
        Raises `InvalidArguments` for `bool` instead, because any text would count as true.
        """
        text, value = fields[-1]
        if value is None and self.is_optional:
            return None
        try:
            if not self.is_list:
                return self._item(text, value)
            if len(fields) == 1 and isinstance(value, list):
                if self.scalar is not bool:
                    return value
                fields = [(str(item), item) for item in value]
            return [self._item(*field) for field in fields]
        except ValueError:
            if self.scalar is not bool:
                return fallback
        raise InvalidArguments(
            f"invalid arguments: {name} must be true or false (or 1, 0, yes, no, on, off)"
        )

    def _item(self, text: str, value: Any) -> Any:
        """Raises `ValueError` if the field doesn't fit."""
        given = type(value)
        if given is self.scalar or (given is int and self.scalar is float):
            return value
        if self.scalar is str:
            return text
        if self.scalar is bool:
            if text.lower() not in _BOOLEANS:
                raise ValueError
            return _BOOLEANS[text.lower()]
        text = text.strip()
        if not text.isascii():  # Python would accept the digits of all scripts
            raise ValueError
        return float(text) if self.scalar is float else int(re.sub(r"\.0+$", "", text))
