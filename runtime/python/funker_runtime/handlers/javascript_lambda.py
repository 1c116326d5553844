"""Translates the calls of a JavaScript handler that is exported as `{fromLambda: handler}`.

Node.js gets the event as the body, and returns the result of an HTTP request as JSON. So both
languages share one implementation of API Gateway's formats. `node/lambda.mjs` is the other half.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.protocol.messages import BYTES, JSON
from funker.util import fast_json
from funker_runtime.codec.results import EncodedResult, encode
from funker_runtime.handlers.loader import HandlerError
from funker_runtime.sdk.aws_lambda.adapter import Adapter, NoRoute, context_fields
from funker_runtime.sdk.http import is_from_gateway
from funker_runtime.settings import call_timeout_ms


class JavaScriptLambda:
    """`options` are the other properties of the exported object. Raises `HandlerError`."""

    def __init__(self, name: str, options: Mapping[str, Any]) -> None:
        if unknown := sorted(options.keys() - {"payload", "routes"}):
            raise HandlerError(
                f'handler "{name}": unknown option {unknown[0]}; there are payload and routes'
            )
        try:
            self._adapter = Adapter(**options)
        except (TypeError, ValueError) as error:
            raise HandlerError(f'handler "{name}": {error}') from None

    def translate_call(
        self, call: Mapping[str, Any], body: bytes
    ) -> tuple[Mapping[str, Any], bytes] | None:
        """Return the call and the body for Node.js, or None if the request has no route."""
        try:
            event = self._adapter.event(call, body)
        except NoRoute:
            return None
        invocation = {
            "context": context_fields(call),
            "payload": self._adapter.payload if is_from_gateway(call) else None,
            "timeoutMs": call_timeout_ms(call),
        }
        return {**call, "content_type": BYTES, "lambda": invocation}, fast_json.dumps(event)

    def translate_result(self, call: Mapping[str, Any], result: EncodedResult) -> EncodedResult:
        if not is_from_gateway(call):
            return result
        if not self._adapter.is_proxied(call):
            return {"content_type": JSON}, result[1]
        return self._adapter.response(call, fast_json.loads(result[1])).encoded(encode)

    def not_found(self) -> EncodedResult:
        return NoRoute.response.encoded(encode)
