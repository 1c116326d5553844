"""What a caller without a valid token learns of an error. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.protocol import errors
from funker.protocol.messages import Error

#: A key of `FunctionStatus.http`, and of the router's reply to a `function` query. The reconciler
#: sets it for all functions but those of `funker dev` and `funker run`.
HIDE_ERRORS = "hide_errors"
#: The codes whose messages are about the request or the platform. Any other message, also that of
#: an unknown code, may quote the function's exception or output.
_PUBLIC_CODES = frozenset(
    error.code
    for error in (
        errors.AmbiguousFunction,
        errors.BadRequest,
        errors.Cancelled,
        errors.FunctionNotFound,
        errors.PayloadTooLarge,
        errors.QueueFull,
        errors.RouterUnavailable,
        errors.Unauthorized,
    )
)


def hides_errors(reply: Mapping[str, Any]) -> bool:
    """Read the reply to a `function` query. True also if it is empty, or a refusal."""
    return bool(reply.get(HIDE_ERRORS, True))


def has_private_text(error: Error) -> bool:
    """Return whether the error may contain text that the function has produced."""
    return bool(error.traceback or error.output_tail) or not _has_public_message(error)


def hidden(error: Error, *, function: str, call_id: str) -> Error:
    """Return the error without the function's text. `call_id` is the default for its id."""
    call_id = error.id or call_id
    message = error.message
    hint = error.hint
    if not _has_public_message(error):
        message = f"the call {call_id} failed"
        hint = ""  # the gateway has one for each code, such as whether a retry is safe
        if errors.CODES.get(error.code, errors.FunctionError).fault == "function":
            hint = f"`funker logs {function} --call {call_id}` shows the reason."
    return Error(
        id=error.id,
        code=error.code,
        message=message,
        hint=hint,
        function=error.function,
        retry_safe=error.retry_safe,
        invalid_arguments=error.invalid_arguments,
        http=error.http,
    )


def _has_public_message(error: Error) -> bool:
    return error.code in _PUBLIC_CODES or error.invalid_arguments
