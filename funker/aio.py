"""Calls from coroutines.

    await funker.aio.call("add", x=1, y=2)  # cancelling the task cancels the call

All calls of an event loop share one connection. A client has a connection of its own:

    async with funker.aio.Client("router.example:5571") as client:
        await client.call("add", x=1, y=2)
"""

from __future__ import annotations

from typing import Any

from funker.client import functions
from funker.client.call_encoding import NOTHING, answer
from funker.client.functions import Function
from funker.client.transport.event_loop import LoopTransport
from funker.client.transport.stream import Stream


def __getattr__(name: str) -> Any:
    """Return `step`, `sleep`, `wait_for` or `idempotency_key`, which only handlers need."""
    if name not in ("step", "sleep", "wait_for", "idempotency_key"):
        raise AttributeError(f"module 'funker.aio' has no attribute {name!r}")
    from funker_runtime.sdk import steps

    return getattr(steps, f"{name}_async", steps.idempotency_key)


async def call(name: str, /, **kwargs: Any) -> Any:
    """Call a function and return its answer, as `funker.call` does.

    For options use `await funker.function(…).aio(…)`.
    """
    return await functions.function(name).aio(**kwargs)


class Client(LoopTransport):
    """A connection to a router, for one event loop.

    `router` is "host:port" or a ZeroMQ endpoint. By default the client finds the router as
    `funker.call` does. Raises `RouterUnavailable` if no router is known, `FunkerError` for an
    invalid address, and `Unauthorized` for an invalid key file.
    """

    async def call(self, function: str | Function, value: Any = NOTHING, /, **kwargs: Any) -> Any:
        """Call a function and return its answer.

        `function` is a name, or a result of `funker.function`. The handler gets the keyword
        arguments, or one value. Raises a `CallError`.
        """
        return answer(await _handle(function)._begin_in_loop(value, kwargs, self.begin))

    def stream(self, function: str | Function, value: Any = NOTHING, /, **kwargs: Any) -> Stream:
        """Call a function and iterate over its answer with `async for`. See `funker.stream`."""
        return _handle(function)._stream(value, kwargs, self.begin)


def _handle(function: str | Function) -> Function:
    return functions.function(function) if isinstance(function, str) else function
