"""`funker.after_fork`: hooks that run in each worker before its first call."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

Hook = TypeVar("Hook", bound=Callable[[], object])

registered: list[Callable[[], object]] = []


def after_fork(hook: Hook) -> Hook:
    """Run `hook()` in each process that runs the handler, before its first call. Returns the hook.

    Use it for objects that calls must not share. With `--preload` the handler's module is
    imported once, and each call runs in a copy of that process. All copies would share a connection
    that the module opens at import time. If a hook opens the connection, each call has its own.

        @funker.after_fork
        def connect():
            global database
            database = psycopg.connect(...)

    Hooks run in the order of registration, once the call has arrived. If one fails, the call gets
    `InitFailed`, and a job waits without using up its retries. With `isolation: none`, hooks run
    once when the process starts. An `async def` hook runs in the handler's event loop.
    """
    registered.append(hook)
    return hook


def run() -> None:
    """Run all hooks. A hook's exception propagates."""
    for hook in registered:
        returned = hook()
        if hasattr(returned, "__await__"):
            from funker_runtime.invocation import event_loop

            event_loop.run_and_keep(returned)
