"""Encodes Python values as CALL messages, and decodes outcomes into Python values."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, Literal

from funker.client.call_context import parent, traceparent
from funker.client.caller_settings import max_body
from funker.protocol import values
from funker.protocol.defaults import QUEUE_ALLOWANCE_S
from funker.protocol.errors import CallError, PayloadTooLarge, Unauthorized
from funker.protocol.messages import BYTES, JSON, Call, Error, Result
from funker.protocol.type_parameter import with_types
from funker.util import fast_json

#: Sentinel for a call that passes keyword arguments instead of a positional value.
NOTHING = object()
#: Whether a failure among many results is raised, or takes the place of its result.
Errors = Literal["raise", "return"]


#: Cap on durations (about 30,000 years), because numbers in messages must stay below 2**53 ms.
MAX_DURATION_S = 1e12

#: Gets the function's name before each call is built. The replay check blocks calls with it.
before_request: Callable[[str], None] | None = None


def request(
    name: str,
    body: bytes,
    content_type: str = JSON,
    *,
    timeout: float | None = None,
    deadline: float | None = None,
    idempotent: bool = False,
    service: str = "",
    limit: int | None = None,
) -> Call:
    """Return a new call. Raises `PayloadTooLarge`.

    `service` is the caller's service (`caller_settings.own_service`). `limit` is the maximum body
    size in bytes, and defaults to FUNKER_MAX_BODY.
    """
    if before_request is not None:
        before_request(name)
    if os.environ.get("FUNKER_INTERNET") == "False":
        raise Unauthorized(f"a function with `--no-internet` can't call {name}", function=name)
    if len(body) > (limit := max_body() if limit is None else limit):
        raise PayloadTooLarge(
            f"the body has {len(body)} bytes, the limit is {limit}",
            hint="pass a reference to the data, or raise FUNKER_MAX_BODY here and in the function",
            function=name,
            retry_safe=True,
        )
    if deadline is None and timeout is not None:
        deadline = timeout + QUEUE_ALLOWANCE_S
    return Call(
        id=os.urandom(16).hex(),
        function=name,
        timeout_ms=None if timeout is None else milliseconds(timeout),
        deadline_ms=None if deadline is None else milliseconds(deadline),
        idempotent=idempotent,
        content_type=content_type,
        traceparent=traceparent(),
        parent=parent(),
        service=service,
        body=body,
    )


def milliseconds(seconds: float) -> int:
    """Convert a duration to milliseconds for a message, capped at `MAX_DURATION_S`."""
    return round(min(seconds, MAX_DURATION_S) * 1000)


def result_of(outcome: Result | Error) -> Result:
    """Return a call's `Result`, or raise its `CallError`."""
    if isinstance(outcome, Error):
        raise outcome.exception()
    return outcome


def has_failed(outcome: Result | Error) -> bool:
    """Return whether an outcome is an error, or a response with a status of 400 or more."""
    return isinstance(outcome, Error) or bool(outcome.http and outcome.http["status"] >= 400)


def decode_result(outcome: Result | Error, function: str = "") -> Any:
    """Return what `function` returned, or raise the call's `CallError`, also for a status."""
    result = result_of(outcome)
    if has_failed(result):
        from funker.client.failed_responses import error_of

        raise error_of(result, function)
    return values.decode_value(result.content_type, result.body or b"")


def value_or_error(errors: Errors) -> Callable[..., Any]:
    """Return a function that calls its first argument with the others, and heeds `errors`."""
    if errors not in ("raise", "return"):
        raise ValueError(f'errors={errors!r} is neither "raise" nor "return"')

    def get(decode: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return decode(*arguments)
        except CallError as error:
            if errors == "raise":
                raise
            return error

    return get


def encode_arguments(value: Any, *, allows_excluded: bool = False) -> tuple[str, bytes]:
    """Encode a user's value with its types, and return the content type and the body.

    With `allows_excluded`, a model's field with `exclude=True` is left out instead of refused.
    Raises `TypeError`.
    """
    if isinstance(value, bytes | bytearray | memoryview):
        return BYTES, bytes(value)
    if (body := values.plain_json(value)) is not None:
        return JSON, body
    from funker.util.json_values import has_secret, lost_field

    try:
        body, types = values.split(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unsendable(error) from None
    if types == values.TOO_MANY_TYPES:
        raise TypeError(f"the arguments can't be sent: {values.TOO_MANY_TYPES_PROBLEM}")
    if b"**********" in body and has_secret(value):
        raise TypeError(
            "the arguments can't be sent (a model would replace its secret with asterisks): "
            "pass its fields, with the secret's get_secret_value()"
        )
    if not allows_excluded and (field := lost_field(value)):
        raise TypeError(
            f"the arguments can't be sent ({field} has `exclude=True`, so the function would get "
            "its default): pass the model's fields to send it, or its model_dump() to leave it out"
        )
    return with_types(JSON, types), body


def encode_value(value: Any) -> tuple[str, bytes]:
    """Encode Funker's own JSON value or bytes, without types. Raises `TypeError`."""
    if isinstance(value, bytes | bytearray | memoryview):
        return BYTES, bytes(value)
    try:
        return JSON, fast_json.dumps(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unsendable(error) from None


def _unsendable(cause: Exception) -> TypeError:
    return TypeError(
        f"the arguments can't be sent ({cause}): use JSON values or bytes,"
        " or one file: funker.function(NAME)(file)"
    )
