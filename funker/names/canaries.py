"""The name of a function's canary. Pure."""

from __future__ import annotations

#: Suffix of a canary's name. An ordinary function may have the same suffix, but gets none of the
#: other function's traffic.
_CANARY_SUFFIX = "--next"


def canary_of(function: str) -> str:
    """Return the name of the function's canary."""
    return function + _CANARY_SUFFIX


def function_of_canary(name: str) -> str:
    """Return the function that a canary name belongs to, or "" if the name lacks the suffix."""
    return name.removesuffix(_CANARY_SUFFIX) if name.endswith(_CANARY_SUFFIX) else ""
