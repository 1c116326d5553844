"""Turns a response with a status of 400 or more into the error of its call. Pure."""

from __future__ import annotations

import contextlib
import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from funker.protocol import values
from funker.protocol.errors import CALLER_STATUSES, CallerError, FunctionError, ProtocolError
from funker.protocol.messages import JSON, Result, media_type
from funker.protocol.response import Response
from funker.protocol.type_parameter import with_types, without_types

#: How much of the body an error's message quotes.
QUOTED_BYTES = 500
#: How much of the body a step's failure keeps, and a caller reads of a stream.
MAX_BODY_BYTES = 16 * 1024


def error_of(result: Result, function: str) -> FunctionError:
    """Return a `CallerError` for a status of 4xx, and a `FunctionError` for any higher one."""
    assert result.http is not None
    body = result.body or b""
    response = _response(result.http, result.content_type, body)
    message = f"responded with status {response.status}"
    if function:
        message = f"{function} {message}"
    quote = body[:QUOTED_BYTES].decode(errors="ignore").strip()
    if quote and not isinstance(response.body, bytes):
        message = f"{message}: {quote}"
    details: dict[str, Any] = {"id": result.id, "function": function, "replica": result.replica}
    error: FunctionError
    if response.status in CALLER_STATUSES:
        error = CallerError(message, status=response.status, headers=response.headers, **details)
        error.is_received = True
    else:
        error = FunctionError(message, **details)
        error.status = response.status
    error.response = response
    return error


def to_text(http: Mapping[str, Any], content_type: str, body: bytes) -> str:
    """Serialize a response for a step's failure, whose fields are text."""
    content = {"content_type": content_type, "body": b64encode(body[:MAX_BODY_BYTES]).decode()}
    return json.dumps({"http": http, **content})


def response_to_text(response: Response) -> str:
    """Like `to_text`, for the response of an error."""
    headers = [pair for pair in response.headers if pair[0] != "content-type"]
    content_type = dict(response.headers).get("content-type", JSON)
    body = response.body
    if not isinstance(body, bytes):
        body, types = (
            values.split(body) if media_type(content_type) == JSON else (body.encode(), "")
        )
        content_type = with_types(content_type, types)
    return to_text({"status": response.status, "headers": headers}, content_type, body)


def from_text(text: str) -> Response:
    fields = json.loads(text)
    return _response(fields["http"], fields["content_type"], b64decode(fields["body"]))


def _response(http: Mapping[str, Any], content_type: str, body: bytes) -> Response:
    response = Response.received(body, http["status"], http["headers"], without_types(content_type))
    with contextlib.suppress(ProtocolError):  # an error page may not match its type
        response.body = values.decode_value(content_type, body)
    return response
