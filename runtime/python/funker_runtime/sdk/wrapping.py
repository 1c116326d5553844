"""Wraps a handler that is typed, is from AWS Lambda, or takes a request or a file."""

from __future__ import annotations

import sys
from typing import Any

from funker_runtime.codec.errors import UnsupportedSignature
from funker_runtime.codec.parameters import parameters_of, unwrapped
from funker_runtime.invocation.handler import FileHandler, Handler

#: `CO_GENERATOR | CO_ASYNC_GENERATOR`.
_GENERATOR_FLAGS = 0x20 | 0x200
#: The attribute of a function from `funker.from_lambda`. Its value makes the `Handler`.
LAMBDA_MARK = "__funker_lambda__"


def prepare_handler(handler: Any) -> Handler:
    """Return the handler for `invoke`, wrapped unless it takes plain arguments."""
    function, is_bound = unwrapped(handler)
    code = getattr(function, "__code__", None)
    if code and code.co_flags & _GENERATOR_FLAGS:
        from funker_runtime.codec import result_stream  # noqa: F401 - preload before the call
    if code and {"funker", "step"} <= {*code.co_names}:
        from funker_runtime.sdk import steps  # noqa: F401 - preload before the call
    if (make_handler := getattr(handler, LAMBDA_MARK, None)) is not None:
        return make_handler(handler)  # type: ignore[no-any-return]
    if "funker_runtime.sdk.typed" in sys.modules and (typed_handler := _typed_handler(handler)):
        return typed_handler
    if code and "request" in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]:
        from funker_runtime.sdk.http import RequestHandler

        return RequestHandler(handler, code, is_bound=is_bound)
    if parameters_of(handler).file:
        return FileHandler(handler)
    return handler  # type: ignore[no-any-return]


def _typed_handler(handler: Any) -> Handler | None:
    from funker_runtime.sdk.declaration import declaration_of

    if (declaration := declaration_of(handler)) is None:
        return None
    try:
        from funker_runtime.sdk.validation.handler import TypedHandler
    except ImportError as error:
        raise UnsupportedSignature(
            f"@funker.typed needs pydantic 2 ({error}). Add it to the function's packages"
        ) from None
    return TypedHandler(handler, declaration)
