"""Describes a request as the event of API Gateway's Lambda proxy integration. Pure.

Payload format 1.0 is that of REST APIs, and 2.0 that of HTTP APIs and function URLs.
"""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl, unquote

from funker.protocol.messages import media_type
from funker_runtime.sdk.aws_lambda.routes import Match
from funker_runtime.sdk.http import as_text, request_of

#: Stands for the AWS account in events and ARNs.
ACCOUNT_ID = "000000000000"

#: Besides `text/*`, the media types with these endings are text in format 2.0.
_TEXT_SUFFIXES = ("/json", "+json", "/xml", "+xml", "/javascript", "/yaml")
#: Spelled out, because `strftime` follows the locale that a handler may set.
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


class _HeaderDict(dict[str, Any]):
    """Finds lowercase names in any case.

    A REST API passes names as the client has spelled them, and the gateway doesn't keep that.
    """

    def __getitem__(self, name: str) -> Any:
        return super().__getitem__(self._stored(name))

    def __contains__(self, name: object) -> bool:
        return super().__contains__(self._stored(name))

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(self._stored(name), default)

    def _stored(self, name: Any) -> Any:
        return name.lower() if isinstance(name, str) and not super().__contains__(name) else name


def event_v1(call: Mapping[str, Any], body: bytes, route: Match) -> dict[str, Any]:
    request = request_of(call)
    headers, query = _headers(request), _query(request)
    text, is_base64 = _body(body, may_be_text=True)
    time, epoch_ms = _start_time(headers)
    return {
        "resource": route.resource,
        "path": request["path"],
        "httpMethod": request["method"],
        "headers": _HeaderDict({name: values[-1] for name, values in headers.items()}),
        "multiValueHeaders": _HeaderDict(headers),
        "queryStringParameters": {name: values[-1] for name, values in query.items()} or None,
        "multiValueQueryStringParameters": query or None,
        "pathParameters": route.parameters or None,  # REST APIs don't decode them
        "stageVariables": None,
        "requestContext": {
            **_request_context(call, headers),
            "httpMethod": request["method"],
            "path": request["path"],
            "protocol": "HTTP/1.1",
            "resourcePath": route.resource,
            "requestTime": time,
            "requestTimeEpoch": epoch_ms,
            "identity": _client(headers),
        },
        "body": text or None,
        "isBase64Encoded": is_base64,
    }


def event_v2(call: Mapping[str, Any], body: bytes, route: Match) -> dict[str, Any]:
    request = request_of(call)
    headers = _headers(request)
    cookies = [cookie.strip() for line in headers.pop("cookie", ()) for cookie in line.split(";")]
    body_type = media_type(call["content_type"])
    is_text_type = body_type.startswith("text/") or body_type.endswith(_TEXT_SUFFIXES)
    text, is_base64 = _body(body, may_be_text=is_text_type)
    time, epoch_ms = _start_time(headers)
    omitted_if_empty = {
        "cookies": [cookie for cookie in cookies if cookie],
        "queryStringParameters": _joined(_query(request)),
        "pathParameters": {name: unquote(value) for name, value in route.parameters.items()},
        "body": text,
    }
    return {
        "version": "2.0",
        "routeKey": route.key,
        "rawPath": request["path"],
        "rawQueryString": request["query"],
        "headers": _joined(headers),
        "requestContext": {
            **_request_context(call, headers),
            "http": {
                "method": request["method"],
                "path": unquote(request["path"]),
                "protocol": "HTTP/1.1",
                **_client(headers),
            },
            "routeKey": route.key,
            "time": time,
            "timeEpoch": epoch_ms,
        },
        **{name: value for name, value in omitted_if_empty.items() if value},
        "isBase64Encoded": is_base64,
    }


def _headers(request: Mapping[str, Any]) -> dict[str, list[str]]:
    return _grouped((name, as_text(name, value)) for name, value in request["headers"])


def _query(request: Mapping[str, Any]) -> dict[str, list[str]]:
    return _grouped(parse_qsl(as_text("", request["query"]), keep_blank_values=True))


def _grouped(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    groups: dict[str, list[str]] = {}
    for name, value in pairs:
        groups.setdefault(name, []).append(value)
    return groups


def _joined(groups: Mapping[str, list[str]]) -> dict[str, str]:
    return {name: ",".join(values) for name, values in groups.items()}


def _last(headers: Mapping[str, list[str]], name: str) -> str:
    return headers.get(name, [""])[-1]


def _body(body: bytes, *, may_be_text: bool) -> tuple[str, bool]:
    """Return the body as text, and whether that is Base64."""
    if may_be_text or not body:
        with contextlib.suppress(UnicodeDecodeError):
            return body.decode(), False
    return base64.b64encode(body).decode(), True


def _request_context(call: Mapping[str, Any], headers: Mapping[str, list[str]]) -> dict[str, str]:
    host = _last(headers, "x-forwarded-host") or _last(headers, "host")
    return {
        "accountId": ACCOUNT_ID,
        "apiId": call["function"],
        "domainName": host,
        "domainPrefix": host.partition(".")[0],
        "requestId": call["id"],
        "stage": "$default",  # libraries strip the name of any other stage from the path
    }


def _client(headers: Mapping[str, list[str]]) -> dict[str, str]:
    return {"sourceIp": _last(headers, "x-real-ip"), "userAgent": _last(headers, "user-agent")}


def _start_time(headers: Mapping[str, list[str]]) -> tuple[str, int]:
    """Return when the request arrived: in Common Log Format, and in ms since the epoch."""
    epoch_ms = int(_last(headers, "x-start-time")) // 1_000_000
    start = datetime.fromtimestamp(epoch_ms // 1000, UTC)
    return f"{start:%d}/{_MONTHS[start.month - 1]}/{start:%Y:%H:%M:%S} +0000", epoch_ms
