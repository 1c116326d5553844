"""Finds the parts of a step's result that JSON represents as another type. Pure."""

from __future__ import annotations

from typing import Any

_UNCHANGED = frozenset((type(None), bool, int, float, str, bytes))
#: By base class, the type that a value is read back as.
_RESTORED = (
    ((list, tuple), "list"),
    (dict, "dict"),
    (str, "str"),
    (int, "int"),
    (float, "float"),
    ((bytearray, memoryview), "bytes"),
)


def first_change(value: Any) -> str:
    """Describe one change to a value that `encode_value` accepts. Returns "" if there is none."""
    pending = [value]
    while pending:
        value = pending.pop()
        cls = type(value)
        if cls is list:
            pending += value
        elif cls is dict:
            for key in value:
                if type(key) is not str:
                    return f"each key of the type {type(key).__name__} becomes a str"
            pending += value.values()
        elif cls not in _UNCHANGED:
            restored = next((name for base, name in _RESTORED if isinstance(value, base)), "JSON")
            return f"each {cls.__name__} becomes a plain {restored}"
    return ""
