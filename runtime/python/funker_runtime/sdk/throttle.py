"""Limits the rate of progress updates without losing the last one."""

from __future__ import annotations

import contextvars
import math
import threading
import time
from collections.abc import Callable


class Throttle:
    """Runs at most one action per interval. Thread-safe.

    An action that comes too early runs in a thread at the end of the interval, unless a later one
    has replaced it.
    """

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._next_at = -math.inf
        self._pending: Callable[[], object] | None = None
        # Held while an action runs, so that a delayed action can't overtake a later one.
        self._lock = threading.Lock()

    def run(self, action: Callable[[], object], *, immediately: bool = False) -> None:
        with self._lock:
            delay_s = self._next_at - time.monotonic()
            if immediately or delay_s <= 0:
                self._run_now(action)
                return
            if self._pending is None:
                timer = threading.Timer(delay_s, contextvars.copy_context().run, [self._flush])
                timer.daemon = True
                timer.start()
            self._pending = action

    def _flush(self) -> None:
        with self._lock:
            if self._pending is not None:
                self._run_now(self._pending)

    def _run_now(self, action: Callable[[], object]) -> None:
        self._pending = None
        self._next_at = time.monotonic() + self._interval_s
        action()
