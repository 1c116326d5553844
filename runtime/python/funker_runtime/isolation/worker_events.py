"""Turns the messages and the deaths of workers into events for the replica."""

from __future__ import annotations

import os
import signal
import stat
from collections.abc import Callable
from typing import Any

from funker_runtime.codec import results
from funker_runtime.events import AnswerBegun, Answered, Event, LoadFailed, Raised

#: Seconds to wait for a dead worker's last output: the log may be blocked.
OUTPUT_S = 0.2
#: Rounds of dummy traffic before READY: the first round trip through fresh code paths, page
#: faults and sockets takes about twice as long as the next.
WARM_ROUNDS = 3

#: What a worker may say instead of `function_error`.
OTHER_CODES = ("payload_too_large", "bad_request")
#: Above every plausible number of microseconds and bytes: ten years, a petabyte.
_MAX_FIGURE = 10**15


def event_from(
    message: dict[str, Any], body: bytes | None, slot: int, log: Callable[[str], None]
) -> Event:
    """Turn a worker's message into an event, and `log` a traceback.

    Raises `ValueError` for an invalid message: the handler's code can write to the link.
    """
    # No `match`: patterns of mappings take five times as long.
    if type(message) is not dict:
        raise ValueError(f"a worker said {message!r:.200}")
    process = _figures(message.get("process"))
    if type(head := message.get("answer")) is dict:
        if type(content_type := head.get("content_type")) is str and len(content_type) < 1024:
            results.check(head)
            if body is None:  # no descriptor was left to receive the body by
                raise ValueError("a worker's answer was lost: this process has too many open files")
            items = head.get("items") is True
            return Answered(content_type, body, slot, 0, head.get("http"), items, process)
    elif type(head := message.get("begun")) is dict:
        if type(content_type := head.get("content_type")) is str and len(content_type) < 1024:
            results.check(head)
            if (source := message["socket"]) is None:
                raise ValueError("a worker streams its answer, but sent no socket")
            if not stat.S_ISSOCK(os.fstat(source).st_mode):
                os.close(source)
                raise ValueError("a worker streams its answer, but sent a file instead of a socket")
            has_items = head.get("items") is True
            return AnswerBegun(content_type, slot, head.get("http"), has_items, source)
    elif type(size := message.get("oversized")) is int:
        return Answered("", b"", slot, size, process=process)
    elif type(error := message.get("error")) is dict:
        text, kind, traceback = map(error.get, ("message", "exception_type", "traceback"))
        if type(text) is str and type(kind) is str and type(traceback) is str:
            log(traceback)
            code = error["code"] if error.get("code") in OTHER_CODES else "function_error"
            return Raised(
                text, kind, traceback, slot, process, code, error.get("permanent") is True
            )
    raise ValueError(f"a worker said {message!r:.200}")


def load_failure(description: dict[str, Any], log: Callable[[str], None]) -> LoadFailed:
    """Turn the reason why a handler can't be loaded into an event, and `log` the reason."""
    message = str(description["message"])
    traceback = str(description["traceback"])
    log(traceback or f"{message}\n")
    return LoadFailed(message, traceback)


def _figures(process: Any) -> dict[str, int]:
    """Drop implausible figures from a worker's report."""
    if type(process) is not dict:
        return {}
    found = {name: process.get(name) for name in ("cpu_us", "memory")}
    return {name: n for name, n in found.items() if type(n) is int and 0 <= n < _MAX_FIGURE}


def exit_status(status: int) -> int:
    """Return a `waitpid` status as a shell shows it: 137 is SIGKILL."""
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def was_killed(status: int) -> bool:
    """Return whether SIGKILL ended the process, which comes from outside or for lack of memory."""
    return os.WIFSIGNALED(status) and os.WTERMSIG(status) == signal.SIGKILL


def how_it_died(status: int) -> str:
    """Return a `waitpid` status in words."""
    if os.WIFSIGNALED(status):
        name = signal.Signals(os.WTERMSIG(status)).name
        return f"was killed by {name}" + (" (out of memory?)" if name == "SIGKILL" else "")
    return f"exited with status {os.WEXITSTATUS(status)}"
