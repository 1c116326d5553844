"""Encoding and decoding errors, and the markers for permanent errors and invalid arguments."""

from __future__ import annotations

from typing import Any

from funker.protocol.errors import BadRequest, CallError
from funker.util.permanence import PERMANENT_MARK
from funker.util.permanence import permanent as permanent

#: The attribute that marks an exception as the caller's fault.
_ARGUMENTS_MARK = "_funker_invalid_arguments"


def is_permanent(error: BaseException) -> bool:
    """Return whether an error is non-retryable, including one from a call that the handler made."""
    return error.permanent if isinstance(error, CallError) else hasattr(error, PERMANENT_MARK)


def mark_invalid_arguments(error: BaseException) -> None:
    """Record that the handler didn't run because of the call's arguments."""
    error.__dict__[_ARGUMENTS_MARK] = True


def has_invalid_arguments(error: BaseException) -> bool:
    return isinstance(error, InvalidArguments) or hasattr(error, _ARGUMENTS_MARK)


class InvalidArguments(BadRequest):
    """Raised if the arguments don't match the annotations of the handler."""


class InvalidResult(TypeError):
    """Raised if a result doesn't match the return annotation. The message quotes no value."""


class UnsupportedSignature(TypeError):
    """Raised if a typed handler can't be prepared. The message says what to change."""


class TooLarge(Exception):
    """Raised if a request body, or a chunk of a result, exceeds the size limit."""

    code = "payload_too_large"


class NotStarted(Exception):
    """Raised if the kernel refuses to run a function's program."""

    code = "init_failed"


class BadBody(ValueError):
    """Raised if the body of an HTTP request doesn't match its content type."""

    code = "bad_request"


class ForeignError(Exception):
    """An error from another language. `description` has message, exception_type and traceback."""

    def __init__(self, description: dict[str, Any]) -> None:
        super().__init__(description["message"])
        self.description = description
