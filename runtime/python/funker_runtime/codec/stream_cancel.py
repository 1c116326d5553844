"""Keeps the stop of a call from interrupting the handler's cleanup.

To stop a call in a process that stays, the front breaks the call's streams, and has an exception
raised in the call's thread. If the handler noticed the broken stream first, the exception would
come in the middle of the handler's `finally`.
"""

from __future__ import annotations

import contextlib
import sys
import time

#: Seconds at most from a broken stream to the stop of its call.
AWAIT_STOP_S = 1.0


def await_stop() -> None:
    """Wait for the exception that stops this call. Call this when a stream has broken."""
    with contextlib.suppress(KeyError, RuntimeError):
        sys.modules["asyncio"].get_running_loop()
        return  # the loop cancels the task, at the next `await`
    until = time.monotonic() + AWAIT_STOP_S
    while time.monotonic() < until:
        time.sleep(0.005)  # another thread's exception doesn't end a sleep
