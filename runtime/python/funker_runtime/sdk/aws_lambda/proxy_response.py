"""Turns the result of a Lambda proxy integration into a response, by API Gateway's rules. Pure."""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from funker.protocol.messages import JSON, TEXT
from funker.protocol.response import Response
from funker_runtime.codec.json_body import from_json
from funker_runtime.sdk.aws_lambda.marshalling import marshal

_is_status = re.compile(r"[2-5][0-9][0-9]").fullmatch
_is_header_name = re.compile(r"[-!#$%&'*+.^_`|~\w]+", re.ASCII).fullmatch
_has_control_character = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]").search


class MalformedResponse(ValueError):
    """API Gateway would refuse the result. The message says why."""


class _ProxyResponse(Response):
    """The handler doesn't see the function's path prefix, so the gateway adds it to a redirect."""

    def encoded(self, encode: Any) -> tuple[dict[str, Any], Any]:
        head, body = super().encoded(encode)
        head["http"]["add_prefix"] = True
        return head, body


def to_response(result: Any, payload: str, call: Mapping[str, Any]) -> Response:
    """Return the response for a result in the format `payload`. Raises `MalformedResponse`."""
    if isinstance(result, bytes):  # Lambda passes them on as the result's JSON
        with contextlib.suppress(ValueError):
            result = value if _has_status(value := from_json(result)) else result
    if not _has_status(result):
        if payload == "1.0":
            raise MalformedResponse("payload format 1.0 needs an object with a statusCode")
        body = result if isinstance(result, str) else marshal(result, call)
        return Response(body, headers={"content-type": JSON})
    status = result["statusCode"]
    status_text = str(int(status)) if isinstance(status, int) else str(status)
    if not _is_status(status_text):
        raise MalformedResponse(f"the statusCode {status!r} isn't a number from 200 to 599")
    headers = _headers(result)
    if not any(name == "content-type" for name, _ in headers):
        headers.append(("content-type", JSON if payload == "1.0" else TEXT))
    response = _ProxyResponse(_body(result), status=int(status_text))
    response.headers = tuple(headers)  # the constructor accepts fewer characters than AWS does
    return response


def _has_status(result: Any) -> bool:
    return isinstance(result, Mapping) and "statusCode" in result


def _body(result: Mapping[str, Any]) -> bytes:
    body = result.get("body")
    if body is None:
        return b""
    if not isinstance(body, str | bytes):  # Lambda's Python runtime sends bytes as a string
        raise MalformedResponse("the body must be a string: serialize it as JSON first")
    data = body.encode(errors="replace") if isinstance(body, str) else body
    if result.get("isBase64Encoded") not in (True, "true"):
        return data
    try:
        return base64.b64decode(b"".join(data.split()), validate=True)
    except ValueError:
        raise MalformedResponse("isBase64Encoded is true, but the body isn't Base64") from None


def _headers(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Merge `headers`, `multiValueHeaders` and `cookies`. A pair in two of them counts once."""
    lists = [*_object(result, "multiValueHeaders").items(), ("set-cookie", result.get("cookies"))]
    repeated: list[tuple[str, str]] = []
    for name, values in lists:
        if not isinstance(values, list | tuple | None):
            raise MalformedResponse("cookies and the values of multiValueHeaders must be lists")
        repeated += [_header(name, value) for value in values or () if value is not None]
    single = [
        _header(name, value)
        for name, value in _object(result, "headers").items()
        if value is not None
    ]
    return [header for header in single if header not in repeated] + repeated


def _object(result: Mapping[str, Any], field: str) -> Mapping[Any, Any]:
    value = result.get(field) or {}
    if not isinstance(value, Mapping):
        raise MalformedResponse(f"{field} must be an object")
    return value


def _header(name: object, value: object) -> tuple[str, str]:
    if not (isinstance(name, str) and _is_header_name(name)):
        raise MalformedResponse(f"{name!r} can't be the name of a header")
    if isinstance(value, int | float | Decimal):
        value = str(value).lower()  # `true`, as in JSON
    elif isinstance(value, bytes):
        value = value.decode(errors="replace")
    if not isinstance(value, str) or _has_control_character(value):
        raise MalformedResponse(f"the header {name} must be one line of text")
    # In a result, each character of a value stands for one byte.
    return name.lower(), value.encode(errors="replace").decode("latin-1")
