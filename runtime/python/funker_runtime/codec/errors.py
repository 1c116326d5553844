"""Errors of encoding and decoding, and the mark for errors that a retry can't fix."""

from __future__ import annotations

from typing import Any, TypeVar

from funker.protocol.errors import CallError

E = TypeVar("E", bound=Exception)
_MARK = "_funker_permanent"


def permanent(error: E) -> E:
    """Mark an error about an answer that can't be sent: a retry would fail in the same way."""
    error.__dict__[_MARK] = True
    return error


def is_permanent(error: BaseException) -> bool:
    """Whether the answer couldn't be sent, or that of a function that the handler called."""
    return error.permanent if isinstance(error, CallError) else hasattr(error, _MARK)


class TooLarge(Exception):
    """Raised for a body, or a part of an answer, above the limit."""

    code = "payload_too_large"


class BadBody(ValueError):
    """Raised for the body of an HTTP request that contradicts the content type."""

    code = "bad_request"


class ForeignError(Exception):
    """Raised for an error in another language, with message, exception_type and traceback."""

    def __init__(self, description: dict[str, Any]) -> None:
        super().__init__(description["message"])
        self.description = description
