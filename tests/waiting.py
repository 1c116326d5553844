"""Waits for what has no event."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

#: Seconds until the test fails. Nothing takes nearly as long, even on a busy machine.
PATIENCE = 90.0


def until(condition: Callable[[], T], what: object = "", *, within: float = PATIENCE) -> T:
    """Return the first true value of the condition. `what` is for the failure's message.

    The pauses grow, because a condition that takes long often runs a command. Keep `within`
    below any time limit of the product that would also make the condition true.
    """
    give_up, pause_s = time.monotonic() + within, 0.01
    while not (value := condition()):
        assert time.monotonic() < give_up, f"never came: {what or condition}"
        time.sleep(pause_s)
        pause_s = min(1.2 * pause_s, 1.0)
    return value
