"""Finds the function that declares a typed handler's parameters, behind whatever wraps it."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator
from types import FunctionType
from typing import Any, NamedTuple

from funker_runtime.codec.errors import UnsupportedSignature
from funker_runtime.codec.parameters import VARARGS, VARKEYWORDS, unwrapped

#: The attribute that marks a typed handler. `functools.wraps` copies it to wrappers.
TYPED_MARK = "__funker_typed__"
#: How many decorators without `functools.wraps` are searched.
_MAX_DEPTH = 10


class Declaration(NamedTuple):
    function: Any
    #: How many leading parameters, and which named ones, a `functools.partial` supplies.
    bound_count: int = 0
    bound_names: frozenset[str] = frozenset()
    #: Whether a decorator without `functools.wraps` may supply any argument, or take its own.
    is_opaque: bool = False


def declaration_of(handler: Any) -> Declaration | None:
    """Return None if the handler isn't typed. Raises `UnsupportedSignature`."""
    found = Declaration(handler)
    is_typed = False
    for _ in range(_MAX_DEPTH):
        *wrappers, innermost = _layers(found.function)
        function, _ = unwrapped(found.function)
        layers = (*wrappers, innermost, function)
        is_typed = is_typed or any(hasattr(layer, TYPED_MARK) for layer in layers)
        if isinstance(innermost, functools.partial):
            found = found._replace(
                function=innermost.func,
                bound_count=found.bound_count + len(innermost.args),
                bound_names=found.bound_names | {*innermost.keywords},
            )
        elif not hasattr(function, "__code__"):
            return None
        elif (decorated := _decorated(innermost, handler)) is not None:
            found = found._replace(function=decorated, is_opaque=True)
        else:
            break
    return found if is_typed else None


def _layers(handler: Any) -> Iterator[Any]:
    """Yield a handler, and the callables that `functools.wraps` has recorded in it."""
    while handler is not None:
        yield handler
        handler = getattr(handler, "__dict__", {}).get("__wrapped__")


def _decorated(wrapper: Any, handler: Any) -> Any:
    """Return the function that a decorator without `functools.wraps` calls, or None."""
    functions = [value for value in _captured(wrapper) if isinstance(value, FunctionType)]
    # A decorator has put the handler in the place of the function that it has decorated.
    replaced = [
        function
        for function in functions
        if (found := function.__globals__.get(function.__name__)) is not function
        and any(found is layer for layer in _layers(handler))
    ]
    function, is_bound = unwrapped(wrapper)
    code = function.__code__
    if code.co_flags & VARKEYWORDS and code.co_argcount + code.co_kwonlyargcount == is_bound:
        # The wrapper of a further decorator is a local function.
        local_functions = [each for each in functions if "<locals>" in each.__qualname__]
        candidates = replaced or (local_functions if code.co_flags & VARARGS else [])
        return candidates[0] if len(candidates) == 1 else None
    if any(hasattr(function, TYPED_MARK) for function in replaced):
        raise UnsupportedSignature(
            f"{replaced[0].__name__}: a decorator hides `@funker.typed`. "
            f"Add `@functools.wraps` to {function.__qualname__}"
        )
    return None


def _captured(wrapper: Any) -> Iterator[Any]:
    if not isinstance(wrapper, FunctionType):
        yield from getattr(wrapper, "__dict__", {}).values()
        return
    for cell in wrapper.__closure__ or ():
        with contextlib.suppress(ValueError):  # the variable has no value yet
            yield cell.cell_contents
