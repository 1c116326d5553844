"""Wait helpers that fail the test on timeout."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

#: Seconds until the test fails. Nothing takes nearly as long, even on a busy machine.
WAIT_TIMEOUT_S = 90.0
#: The same for one message, or for the start or exit of one process.
SHORT_TIMEOUT_S = 30.0


def until[T](condition: Callable[[], T], what: object = "", *, within: float = WAIT_TIMEOUT_S) -> T:
    """Return the first true value of the condition. `what` is for the failure's message.

    The pauses grow, because a condition that takes long often runs a command. Keep `within`
    below any time limit of the product that would also make the condition true.
    """
    deadline, pause_s = time.monotonic() + within, 0.01
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for: {what or condition}"
        time.sleep(pause_s)
        pause_s = min(1.2 * pause_s, 1.0)
    return value


def result_of[T](call: Callable[[], T], *, within: float = WAIT_TIMEOUT_S) -> T:
    """Return the result of a blocking call, or raise its exception.

    Keep `within` below any time limit of the product that would end the call in the same way.
    """
    outcome: Future[T] = Future()

    def run() -> None:
        try:
            outcome.set_result(call())
        except BaseException as error:  # noqa: BLE001 - `result` raises it again
            outcome.set_exception(error)

    thread = threading.Thread(target=run, daemon=True)  # a hung call must not keep pytest running
    thread.start()
    thread.join(within)
    assert outcome.done(), f"never returned: {call}"
    return outcome.result()
