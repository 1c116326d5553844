"""The event loop shared by a process's hooks and calls.

Connection pools and similar objects work only in the event loop that created them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, TypeVar

Returned = TypeVar("Returned")

_open_runner: asyncio.Runner | None = None


def run_and_keep(awaitable: Awaitable[object]) -> None:
    """Run an awaitable, and keep the loop open for `run_and_close`."""
    global _open_runner
    if _open_runner is None:
        _open_runner = asyncio.Runner()
    _open_runner.run(_awaited(awaitable))


def run_and_close(coroutine: Coroutine[Any, Any, Returned]) -> Returned:
    """Like `asyncio.run`, but reuse the loop that `run_and_keep` left open, if any."""
    global _open_runner
    runner = _open_runner or asyncio.Runner()
    _open_runner = None
    with runner:
        return runner.run(coroutine)


async def _awaited(awaitable: Awaitable[object]) -> None:
    await awaitable
