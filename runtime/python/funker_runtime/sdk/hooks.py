"""`funker.after_fork`: hooks to run in each worker before the first call."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

Hook = TypeVar("Hook", bound=Callable[[], object])

_hooks: list[Callable[[], object]] = []


def after_fork(hook: Hook) -> Hook:
    """Run `hook()` in each process that runs the handler, before its first call. Returns the hook.

    Use it for objects that calls must not share. With `isolation: process` the handler's module is
    imported once, and each call runs in a copy of that process. All copies would share a connection
    that the module opens at import time. If a hook opens the connection, each call has its own.

        @funker.after_fork
        def connect():
            global database
            database = psycopg.connect(...)

    Hooks run in the order of their registration, when the call has come. The caller gets an error
    in a hook like an error in the handler. With `isolation: none` hooks run once, when the process
    starts, and an error keeps the process from starting. An `async def` hook runs in the handler's
    event loop.
    """
    _hooks.append(hook)
    return hook


def run() -> None:
    """Run all hooks. Raises what a hook raises."""
    for hook in _hooks:
        returned = hook()
        if hasattr(returned, "__await__"):
            from funker_runtime.invocation import event_loop

            event_loop.begin(returned)
