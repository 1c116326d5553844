"""`funker.typed`: marks a handler whose arguments are validated and converted."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, overload

from funker_runtime.sdk.declaration import RESULT_MARK, TYPED_MARK

Function = TypeVar("Function", bound=Callable[..., Any])


@overload
def typed(function: Function, *, result: bool = False) -> Function: ...
@overload
def typed(*, result: bool = False) -> Callable[[Function], Function]: ...
def typed(function: Function | None = None, *, result: bool = False) -> Any:
    """Validate the handler's arguments, and convert them to the types in its annotations.

        @funker.typed(result=True)
        def handle(day: datetime.date, level: Level = Level.LOW) -> Reminder: ...

    pydantic does the conversion, and generates the schema of the function's MCP tool. A call with
    invalid arguments fails with `BadRequest`, and the handler doesn't run. The function itself
    is unchanged, so a direct call from Python converts nothing.

    With `result=True`, the result is validated by the return annotation, and loses the fields that
    the annotation lacks. FastAPI's `HTTPException` then counts as a `CallerError`.
    """
    if function is None:
        return functools.partial(typed, result=result)
    if not callable(function):
        raise TypeError("funker.typed takes a function. Write its option as `result=True`")
    target = getattr(function, "__func__", function)
    setattr(target, TYPED_MARK, True)
    if result:
        setattr(target, RESULT_MARK, True)
    return function
