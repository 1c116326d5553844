"""Encodes Python values as CALL messages, and decodes outcomes into Python values."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from typing import Any

from funker.client.call_context import parent, traceparent
from funker.client.caller_settings import max_body
from funker.protocol.defaults import DEFAULT_CALL_DEADLINE_S
from funker.protocol.errors import PayloadTooLarge, ProtocolError, Unauthorized
from funker.protocol.messages import BYTES, JSON, Call, Error, Result, media_type

#: Time allowed for queueing. A call with a timeout defaults to a deadline of timeout plus this.
QUEUE_ALLOWANCE_S = 60.0

#: Sentinel for a call that passes keyword arguments instead of a positional value.
NOTHING = object()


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
    if deadline is None:
        deadline = DEFAULT_CALL_DEADLINE_S if timeout is None else timeout + QUEUE_ALLOWANCE_S
    return Call(
        id=os.urandom(16).hex(),
        function=name,
        timeout_ms=None if timeout is None else milliseconds(timeout),
        deadline_ms=milliseconds(deadline),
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


def decode_result(outcome: Result | Error) -> Any:
    """Return what the handler returned, or raise the call's `CallError`."""
    result = result_of(outcome)
    return decode_value(result.content_type, result.body or b"")


def encode_arguments(value: Any, *, allows_excluded: bool = False) -> tuple[str, bytes]:
    """Like `encode_value`, but dates, enums, models and similar values become JSON, too.

    With `allows_excluded`, a model's field with `exclude=True` is left out instead of refused.
    """
    try:
        return encode_value(value)
    except TypeError:
        return _encode_converted(value, allows_excluded=allows_excluded)


def _encode_converted(value: Any, *, allows_excluded: bool) -> tuple[str, bytes]:
    from funker.util.json_values import has_secret, lost_field, to_json_value

    try:
        converted = to_json_value(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unsendable(error) from None
    content_type, body = encode_value(converted)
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
    return content_type, body


def encode_value(value: Any) -> tuple[str, bytes]:
    """Encode a JSON value or bytes, and return its content type and bytes. Raises `TypeError`."""
    if isinstance(value, bytes | bytearray | memoryview):
        return BYTES, bytes(value)
    try:
        return JSON, json.dumps(value, allow_nan=False, separators=(",", ":")).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise _unsendable(error) from None


def _unsendable(cause: Exception) -> TypeError:
    return TypeError(
        f"the arguments can't be sent ({cause}): use JSON values or bytes,"
        " or one file: funker.function(NAME)(file)"
    )


def decode_value(content_type: str, body: bytes) -> Any:
    """Return a JSON value, `str` or `bytes`, depending on the content type.

    Raises `ProtocolError` if the body doesn't match its content type.
    """
    mime_type = media_type(content_type)
    try:
        if mime_type == JSON:
            return json.loads(body)
        return body.decode() if mime_type.startswith("text/") else body
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"the result isn't valid {mime_type}: {error}") from None
