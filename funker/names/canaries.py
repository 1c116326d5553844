"""The name of a function's canary. Pure."""

from __future__ import annotations

#: Ends a canary's name. Another function may have such a name, too, but then has no share of the
#: calls.
_CANARY = "--next"


def canary_of(function: str) -> str:
    """Return the name of the function's canary."""
    return function + _CANARY


def function_of_canary(name: str) -> str:
    """Return the function whose canary has this name. Empty: no canary is named so."""
    return name.removesuffix(_CANARY) if name.endswith(_CANARY) else ""
