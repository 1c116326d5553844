"""Marks the exceptions with which a retry of the call would fail again."""

from __future__ import annotations

from typing import TypeVar

E = TypeVar("E", bound=Exception)
#: The attribute that marks an exception.
PERMANENT_MARK = "_funker_permanent"


def permanent(error: E) -> E:
    """Mark an error as non-retryable, such as one for a result that can't be encoded."""
    error.__dict__[PERMANENT_MARK] = True
    return error
