"""The object that `@funker.function` puts in the place of a definition."""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from funker.client.call_encoding import NOTHING
from funker.client.functions import Function

if TYPE_CHECKING:
    from funker.client.jobs import Job
    from funker.client.transport.stream import Stream

P = ParamSpec("P")
#: The result of a call.
R = TypeVar("R")
#: What the definition returns, which is a coroutine for an `async def`.
L = TypeVar("L")


class DecoratedFunction(Function, Generic[P, R, L]):
    """A `Function` with the signature of its definition. `local` runs that in this process."""

    local: Callable[P, L]

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        value, named = self._by_name(args, kwargs)
        return cast("R", super().__call__(value, **named))

    async def aio(self, *args: P.args, **kwargs: P.kwargs) -> R:
        value, named = self._by_name(args, kwargs)
        return cast("R", await super().aio(value, **named))

    def stream(self, *args: P.args, **kwargs: P.kwargs) -> Stream:
        value, named = self._by_name(args, kwargs)
        return super().stream(value, **named)

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Job:
        value, named = self._by_name(args, kwargs)
        return super().submit(value, **named)

    def _by_name(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> tuple[Any, Mapping[str, Any]]:
        """Return the single value or the keyword arguments of a call. Raises `TypeError`."""
        if len(args) == 1 and not kwargs and not isinstance(args[0], Mapping):
            return args[0], {}  # it may be a whole body, which has no name
        definition = self.local
        while hasattr(definition, "__wrapped__"):
            definition = definition.__wrapped__
        code = definition.__code__
        # The runtime passes `request`.
        names = [name for name in code.co_varnames[: code.co_argcount] if name != "request"]
        if len(args) > len(names) or kwargs.keys() & names[: len(args)]:
            raise TypeError(f"{self.name} got too many arguments for ({', '.join(names)})")
        if len(args) == code.co_posonlyargcount == 1 and not kwargs:
            return args[0], {}
        return NOTHING, {**dict(zip(names, args, strict=False)), **kwargs}


class Decorator(Protocol):
    @overload
    def __call__(
        self, definition: Callable[P, Coroutine[Any, Any, R]], /
    ) -> DecoratedFunction[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, definition: Callable[P, R], /) -> DecoratedFunction[P, R, R]: ...


@overload
def function(
    name: str,
    /,
    *,
    timeout: float | None = None,
    deadline: float | None = None,
    idempotent: bool = False,
    address: str = "",
) -> Function: ...
@overload
def function(
    definition: Callable[P, Coroutine[Any, Any, R]], /
) -> DecoratedFunction[P, R, Coroutine[Any, Any, R]]: ...
@overload
def function(definition: Callable[P, R], /) -> DecoratedFunction[P, R, R]: ...
@overload
def function(*, name: str = "", **settings: Any) -> Decorator: ...
def function(
    name: str | Callable[..., Any] | None = None,
    /,
    *,
    timeout: float | None = None,
    deadline: float | None = None,
    idempotent: bool = False,
    address: str = "",
    **settings: Any,
) -> Function | Decorator:
    """Return a callable for a function, with options that apply to all its calls.

        add = funker.function("add", timeout=5, idempotent=True)
        add(x=1, y=2)  # 3

    - `timeout`: how many seconds the handler may run, capped by the function's own timeout.
    - `deadline`: how many seconds to wait for the result, including time in the queue. The default
      is `timeout` + 60, or else follows from the function's own timeout.
    - `idempotent`: the call is safe to run twice, so retry it if its replica is lost.
    - `address`: call the replica at "host" or "host:port" directly, without resolving the name.

    As a decorator, it defines a function, and takes the options of `funker deploy` and `name`:

        @funker.function(isolation="process", retries=2)
        def add(x: int, y: int) -> int: ...

    `add(1, 2)` then calls the deployed function, and `add.local(1, 2)` runs the definition in this
    process.
    """
    if isinstance(name, str):
        return Function(name, timeout, deadline, idempotent, address, **settings)

    def decorate(definition: Callable[..., Any]) -> Any:
        # The other settings are for `funker deploy`, which reads them from the source.
        decorated: Any = DecoratedFunction(settings.get("name") or definition.__name__)
        decorated.local = definition
        return functools.update_wrapper(decorated, definition, updated=())

    return decorate if name is None else cast("Function", decorate(name))


def definition_of(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Return what a replica runs for this handler."""
    return handler.local if isinstance(handler, DecoratedFunction) else handler
