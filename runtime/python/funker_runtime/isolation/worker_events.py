"""Converts workers' messages and exit statuses into events for the replica."""

from __future__ import annotations

import os
import signal
import stat
from collections.abc import Callable
from typing import Any

from funker.util.signal_names import signal_name
from funker_runtime.codec import results
from funker_runtime.codec.caller_errors import is_valid_http
from funker_runtime.events import (
    Event,
    LoadFailed,
    Preparing,
    Raised,
    ResultStreamStarted,
    Returned,
)

#: How long to wait for a dead worker's last output. Bounded because the log may be blocked.
OUTPUT_TIMEOUT_S = 0.2
#: Rounds of dummy traffic before READY. With cold code paths and page faults, the first round trip
#: takes about twice as long as later ones.
WARM_UP_ROUNDS = 3

#: The error codes that a worker may report instead of `function_error`.
WORKER_ERROR_CODES = ("payload_too_large", "bad_request", "init_failed")
_USAGE_FIELDS = ("cpu_us", "memory", "uncontended_us", "start_us")
#: Upper bound on plausible usage values: over ten years in microseconds, or a petabyte.
_MAX_USAGE_VALUE = 10**15


def event_from(
    message: dict[str, Any], body: bytes | None, slot: int, log: Callable[[str], None]
) -> Event:
    """Convert a worker's message into an event. Passes any traceback to `log`.

    Raises `ValueError` for an invalid message, which the handler's code can write to the link.
    """
    # Avoids `match`, whose mapping patterns are five times slower.
    if type(message) is not dict:
        raise ValueError(f"invalid message from a worker: {message!r:.200}")
    process = _valid_usage(message.get("process"))
    if type(head := message.get("answer")) is dict:
        content_type = head.get("content_type")
        if type(content_type) is str and len(content_type) < results.MAX_TYPED_CONTENT_TYPE_CHARS:
            results.check(head)
            if body is None:  # no descriptor was available to receive the body
                raise ValueError("a worker's result was lost: this process has too many open files")
            items = head.get("items") is True
            return Returned(content_type, body, slot, 0, head.get("http"), items, process)
    elif type(head := message.get("begun")) is dict:
        if type(content_type := head.get("content_type")) is str and len(content_type) < 1024:
            results.check(head)
            if (source := message["socket"]) is None:
                raise ValueError("a worker streams its result, but sent no socket")
            if not stat.S_ISSOCK(os.fstat(source).st_mode):
                os.close(source)
                raise ValueError("a worker streams its result, but sent a file instead of a socket")
            has_items = head.get("items") is True
            return ResultStreamStarted(content_type, slot, head.get("http"), has_items, source)
    elif type(is_over := message.get("prepared")) is bool:
        return Preparing(is_over, slot)
    elif type(size := message.get("oversized")) is int:
        return Returned("", b"", slot, size, process=process)
    elif type(error := message.get("error")) is dict:
        text, exception_type, traceback = map(error.get, ("message", "exception_type", "traceback"))
        if type(text) is str and type(exception_type) is str and type(traceback) is str:
            traceback = _with_relative_paths(traceback)
            log(traceback)
            code = error["code"] if error.get("code") in WORKER_ERROR_CODES else "function_error"
            flags = (error.get("permanent") is True, error.get("invalid_arguments") is True)
            http = error["http"] if is_valid_http(error.get("http")) else None
            hint = str(error.get("hint", ""))
            return Raised(text, exception_type, traceback, slot, process, code, *flags, http, hint)
    raise ValueError(f"invalid message from a worker: {message!r:.200}")


def load_failure(description: dict[str, Any], log: Callable[[str], None]) -> LoadFailed:
    """Convert a worker's load failure report into an event, and pass the reason to `log`."""
    message = str(description["message"])
    traceback = _with_relative_paths(str(description["traceback"]))
    log(traceback or f"{message}\n")
    return LoadFailed(message, traceback)


def _with_relative_paths(traceback: str) -> str:
    """Write `./handler.py` for a file in the local backend's copy of the source."""
    if "FUNKER_RUNTIME" not in os.environ:
        return traceback
    try:
        directory = f"{os.getcwd()}/"  # noqa: PTH109 - pathlib costs 5 ms of the start
    except OSError:  # the copy was deleted
        return traceback
    return traceback.replace(f"file://{directory}", "./").replace(directory, "./")


def _valid_usage(process: Any) -> dict[str, int]:
    """Return the resource usage in a worker's report, without implausible values."""
    if type(process) is not dict:
        return {}
    usage = {name: process.get(name) for name in _USAGE_FIELDS}
    return {
        name: value
        for name, value in usage.items()
        if type(value) is int and 0 <= value < _MAX_USAGE_VALUE
    }


def exit_status(status: int) -> int:
    """Convert a `waitpid` status to a shell's exit code, such as 137 for SIGKILL."""
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def was_killed(status: int) -> bool:
    """Return whether the process died of SIGKILL, from another process or the OOM killer."""
    return os.WIFSIGNALED(status) and os.WTERMSIG(status) == signal.SIGKILL


def describe_exit(status: int) -> str:
    """Describe a `waitpid` status, as in "exited with status 3"."""
    if os.WIFSIGNALED(status):
        name = signal_name(os.WTERMSIG(status))
        return f"was killed by {name}" + (" (out of memory?)" if name == "SIGKILL" else "")
    return f"exited with status {os.WEXITSTATUS(status)}"
