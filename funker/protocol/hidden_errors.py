"""What a caller without a valid token learns of an error, with `--hide-errors`. Pure."""

from __future__ import annotations

from funker.protocol import errors
from funker.protocol.messages import Error

#: The setting's key in `funker.yaml`, in a function's HTTP settings, and in the router's reply to a
#: `function` query.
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
