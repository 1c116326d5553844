"""`funker.from_lambda`: runs a Python handler that takes Lambda's event and context."""

from __future__ import annotations

import functools
import logging
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from types import SimpleNamespace
from typing import Any, overload

from funker_runtime.codec.results import EncodedResult
from funker_runtime.invocation.handler import RawHandler, is_async, to_result, to_result_async
from funker_runtime.sdk.aws_lambda.adapter import Adapter, NoRoute, context_fields
from funker_runtime.sdk.http import Response, is_from_gateway
from funker_runtime.sdk.wrapping import LAMBDA_MARK
from funker_runtime.settings import call_timeout_ms

LambdaFunction = Callable[[Any, Any], Any]

#: The fields that only events in payload format 1.0 have.
_V1_FIELDS = ("httpMethod", "path", "resource", "multiValueHeaders", "identity")

#: `pid` is the process for which this thread's event loop was set up.
_loop_owner = threading.local()
_loop_owner.pid = os.getpid()


@overload
def from_lambda(
    handler: LambdaFunction, /, *, payload: str = "2.0", routes: Iterable[str] = ()
) -> LambdaFunction: ...
@overload
def from_lambda(
    *, payload: str = "2.0", routes: Iterable[str] = ()
) -> Callable[[LambdaFunction], LambdaFunction]: ...
def from_lambda(
    handler: LambdaFunction | None = None, /, *, payload: str = "2.0", routes: Iterable[str] = ()
) -> Any:
    """Adapt an AWS Lambda handler, which takes `(event, context)`. Also works as a decorator.

        handle = funker.from_lambda(lambda_handler, payload="1.0", routes=["GET /orders/{id}"])

    An HTTP request arrives as API Gateway's event, and the result's `statusCode`, `headers` and
    `body` become the response. For any other call, the event is the call's JSON.

    `payload` is the event's format: "1.0" for REST APIs, "2.0" for HTTP APIs and function URLs.
    `routes` provide the `pathParameters`; a request that matches none gets status 404. Without
    `routes`, the handler gets every request. Raises `ValueError` for an invalid option. A direct
    call from Python still takes `(event, context)`.
    """
    adapter = Adapter(payload=payload, routes=routes)

    def adapt(function: LambdaFunction) -> LambdaFunction:
        if not callable(function):
            raise TypeError(f"from_lambda takes the handler itself, not {function!r}")

        def call(event: Any, context: Any) -> Any:
            return function(event, context)

        async def call_async(event: Any, context: Any) -> Any:
            return await function(event, context)

        # A wrapper, so that one function can be adapted twice with different options.
        wrapper = call_async if is_async(function) else call
        functools.update_wrapper(wrapper, function, updated=())
        setattr(wrapper, LAMBDA_MARK, functools.partial(LambdaHandler, adapter=adapter))
        return wrapper

    return adapt if handler is None else adapt(handler)


class LambdaContext:
    """The second argument of a Lambda handler."""

    def __init__(self, call: Mapping[str, Any]) -> None:
        fields = context_fields(call)
        self.function_name = fields["functionName"]
        self.function_version = fields["functionVersion"]
        self.invoked_function_arn = fields["invokedFunctionArn"]
        self.memory_limit_in_mb = fields["memoryLimitInMB"]
        self.aws_request_id = fields["awsRequestId"]
        self.log_group_name = fields["logGroupName"]
        self.log_stream_name = fields["logStreamName"]
        self.identity = SimpleNamespace(cognito_identity_id=None, cognito_identity_pool_id=None)
        self.client_context = None
        self.tenant_id = None
        self._deadline = time.monotonic() + call_timeout_ms(call) / 1000

    def get_remaining_time_in_millis(self) -> int:
        return max(0, int(1000 * (self._deadline - time.monotonic())))


class LambdaHandler(RawHandler):
    """A function that `from_lambda` has returned."""

    def __init__(self, function: LambdaFunction, adapter: Adapter) -> None:
        self._function = function
        self._adapter = adapter
        self.is_async = is_async(function)
        # Lambda gives the root logger a handler, so its functions only set levels.
        logging.basicConfig(format="[%(levelname)s] %(message)s")

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        if not self.is_async:
            _provide_event_loop()
        return to_result(self._run(call, body), call)

    async def handle_async(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        return await to_result_async(self._run(call, body), call)

    def _run(self, call: Mapping[str, Any], body: bytes) -> Any:
        try:
            event = self._adapter.event(call, body)
        except NoRoute:
            return NoRoute.response
        if not is_from_gateway(call):
            return self._function(event, LambdaContext(call))
        try:
            result = self._function(event, LambdaContext(call))
        except KeyError as error:
            if self._adapter.payload == "2.0" and error.args and error.args[0] in _V1_FIELDS:
                error.add_note('A handler for a REST API needs `from_lambda(…, payload="1.0")`.')
            raise
        if hasattr(result, "__await__"):
            return self._awaited_response(result)
        return self._adapter.response(result)

    async def _awaited_response(self, result: Awaitable[Any]) -> Response:
        return self._adapter.response(await result)


def _provide_event_loop() -> None:
    """Give this thread an event loop of its own, unless it has loaded the handler.

    Lambda calls handlers in the main thread, so libraries such as Mangum rely on
    `asyncio.get_event_loop()`. Other threads have no loop, and a fork shares its parent's selector.
    """
    asyncio = sys.modules.get("asyncio")
    if asyncio is not None and getattr(_loop_owner, "pid", None) != os.getpid():
        _loop_owner.pid = os.getpid()
        asyncio.set_event_loop(asyncio.new_event_loop())
