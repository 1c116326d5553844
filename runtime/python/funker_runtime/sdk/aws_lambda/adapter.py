"""Translates between a call and a Lambda handler's event, context and result, in any language."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from funker.protocol.messages import JSON, media_type
from funker.protocol.response import Response
from funker_runtime.codec.errors import InvalidArguments
from funker_runtime.codec.json_body import from_json, is_json
from funker_runtime.sdk.aws_lambda.proxy_event import ACCOUNT_ID, event_v1, event_v2
from funker_runtime.sdk.aws_lambda.proxy_response import MalformedResponse, to_response
from funker_runtime.sdk.aws_lambda.routes import DEFAULT_ROUTE, Routes
from funker_runtime.sdk.http import is_from_gateway

#: By payload format, the routes that match every request.
_CATCH_ALL_ROUTES = {"1.0": ("/", "/{proxy+}"), "2.0": (DEFAULT_ROUTE,)}


class NoRoute(Exception):
    """The request matches none of the handler's routes."""

    response = Response({"message": "Not Found"}, status=404)


class Adapter:
    """The options of one Lambda handler. Raises `ValueError` if they are invalid."""

    def __init__(self, *, payload: str = "2.0", routes: Iterable[str] = ()) -> None:
        if payload not in ("1.0", "2.0", "event"):
            raise ValueError(
                f"payload is {payload!r}: write '1.0' for a REST API, '2.0' for an HTTP API or a "
                "function URL, or 'event' if the posted body is the event"
            )
        self.payload = payload
        texts = [routes] if isinstance(routes, str) else list(routes)
        if texts and payload == "event":
            raise ValueError("routes have no effect with the payload 'event': remove them")
        self._routes = Routes(texts or _CATCH_ALL_ROUTES.get(payload, ()))

    def is_proxied(self, call: Mapping[str, Any]) -> bool:
        """Return whether a call's event and result have the formats of API Gateway."""
        return self.payload != "event" and is_from_gateway(call)

    def event(self, call: Mapping[str, Any], body: bytes) -> Any:
        """Return the event for a call. Raises `NoRoute` or `InvalidArguments`."""
        if not self.is_proxied(call):
            return _invocation_event(call, body)
        route = self._routes.match(call["http"]["method"], call["http"]["path"] or "/")
        if route is None:
            raise NoRoute
        return (event_v1 if self.payload == "1.0" else event_v2)(call, body, route)

    def response(self, call: Mapping[str, Any], result: Any) -> Response:
        """Return the response for the result of an HTTP request, and log a malformed result."""
        try:
            return to_response(result, self.payload, call)
        except MalformedResponse as error:
            sys.stderr.write(f"funker: malformed Lambda proxy response: {error}\n")
            if self.payload == "1.0":
                return Response({"message": "Internal server error"}, status=502)
            return Response({"message": "Internal Server Error"}, status=500)


def context_fields(call: Mapping[str, Any]) -> dict[str, str]:
    """Return the text fields of a call's context, by their names in JavaScript."""
    # `funker.testing` passes neither name nor id.
    name = os.environ.get("AWS_LAMBDA_FUNCTION_NAME") or call.get("function", "function")
    region = os.environ.get("AWS_REGION", "us-east-1")
    return {
        "functionName": name,
        "functionVersion": os.environ.get("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST"),
        "invokedFunctionArn": f"arn:aws:lambda:{region}:{ACCOUNT_ID}:function:{name}",
        "memoryLimitInMB": os.environ.get("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", "128"),
        # As on Lambda, the retries of a background call have the same id.
        "awsRequestId": call.get("job") or call.get("id") or os.urandom(16).hex(),
        "logGroupName": os.environ.get("AWS_LAMBDA_LOG_GROUP_NAME", f"/aws/lambda/{name}"),
        "logStreamName": os.environ.get("AWS_LAMBDA_LOG_STREAM_NAME", name),
    }


def _invocation_event(call: Mapping[str, Any], body: bytes) -> Any:
    """Return the event for a call that isn't proxied: its JSON value, or its text."""
    if not body:
        return {}
    # Webhooks label their JSON in many ways: SNS, for example, as text.
    body_type = JSON if is_from_gateway(call) else media_type(call["content_type"])
    try:
        return body.decode() if body_type.startswith("text/") else from_json(body)
    except ValueError as error:
        problem = str(error) if is_json(body_type) else "the body is neither JSON nor text"
        raise InvalidArguments(f"a Lambda handler takes JSON, but {problem}") from None
