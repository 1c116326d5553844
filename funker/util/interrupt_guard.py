"""Marks work that a first Ctrl-C must not interrupt. The program's signal handler consults it.

Signals reach only the main thread, so work in other threads can't protect itself with `except`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

#: This has no lock, because a signal handler reads it. Each list operation is atomic.
_warnings: list[str] = []


@contextlib.contextmanager
def interrupt_guard(warning: str) -> Iterator[None]:
    """Guard the block. `warning` tells the user what an interruption would leave behind."""
    _warnings.append(warning)
    try:
        yield
    finally:
        _warnings.remove(warning)


def active_warnings() -> list[str]:
    """Return the warnings of the guarded blocks that are running, in any thread."""
    return _warnings.copy()
