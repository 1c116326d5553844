"""`funker.typed`: marks a handler whose arguments and result are validated by pydantic."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, overload

from funker_runtime.sdk.declaration import TYPED_MARK

Function = TypeVar("Function", bound=Callable[..., Any])


@overload
def typed(function: Function) -> Function: ...
@overload
def typed() -> Callable[[Function], Function]: ...
def typed(function: Function | None = None) -> Any:
    """Validate the handler's arguments and result by its annotations, such as pydantic models.

        @funker.typed
        def handle(day: datetime.date, level: Level = Level.LOW) -> Reminder: ...

    pydantic does the conversion, and generates the schema of the function's MCP tool. A call with
    invalid arguments fails with `BadRequest`, and the handler doesn't run. The function itself
    is unchanged, so a direct call from Python converts nothing.

    The result loses the fields that the return annotation lacks. FastAPI's `HTTPException` counts
    as a `CallerError`.
    """
    if function is None:
        return typed
    setattr(getattr(function, "__func__", function), TYPED_MARK, True)
    return function
