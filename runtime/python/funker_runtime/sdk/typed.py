"""`funker.typed`: marks a handler whose arguments are validated and converted."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from funker_runtime.sdk.wrapping import TYPED_MARK

Function = TypeVar("Function", bound=Callable[..., Any])


def typed(function: Function) -> Function:
    """Validate the handler's arguments, and convert them to the types in its annotations.

        @funker.typed
        def handle(day: datetime.date, level: Level = Level.LOW): ...

    pydantic does the conversion, and generates the schema of the function's MCP tool. A call with
    invalid arguments fails with `BadRequest`, and the handler doesn't run. The function itself
    is unchanged, so a direct call from Python converts nothing.
    """
    setattr(getattr(function, "__func__", function), TYPED_MARK, True)
    return function
