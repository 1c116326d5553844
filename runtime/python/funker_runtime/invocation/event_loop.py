"""The event loop shared by a process's hooks and calls.

Connection pools and similar objects work only in the event loop that created them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, TypeVar

Returned = TypeVar("Returned")

_left: asyncio.Runner | None = None


def begin(awaitable: Awaitable[object]) -> None:
    """Run an awaitable, and keep the loop open for `run_and_close`."""
    global _left
    if _left is None:
        _left = asyncio.Runner()
    _left.run(_awaited(awaitable))


def finish(coroutine: Coroutine[Any, Any, Returned]) -> Returned:
    """Like `asyncio.run`, but reuse the loop that `run_and_keep` left open, if any."""
    global _left
    runner = _left or asyncio.Runner()
    _left = None
    with runner:
        return runner.run(coroutine)


async def _awaited(awaitable: Awaitable[object]) -> None:
    await awaitable
