"""Keeps the cancellation of a call from interrupting the handler's cleanup.

To stop a call in a long-lived process, the main process closes the call's streams and has an
exception raised in the call's thread. If the handler noticed the closed stream first, that
exception would arrive in the middle of its `finally` block.
"""

from __future__ import annotations

import contextlib
import sys
import time

#: The longest to wait for the stop after a stream has been closed.
STOP_WAIT_TIMEOUT_S = 1.0


def await_stop() -> None:
    """Wait for the exception that stops this call. Call this when a stream has been closed."""
    with contextlib.suppress(KeyError, RuntimeError):
        sys.modules["asyncio"].get_running_loop()
        return  # the event loop cancels the task at its next `await`
    deadline = time.monotonic() + STOP_WAIT_TIMEOUT_S
    while time.monotonic() < deadline:
        time.sleep(0.005)  # an asynchronous exception doesn't interrupt a sleep
