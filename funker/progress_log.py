"""Progress messages of long-running commands, emitted as log records.

    report_progress("building funker/add:1f3a9c")

The CLI displays the messages, and the reconciler logs them. Other programs can read them from the
logger `funker.progress_log`, at level INFO.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterator
from contextvars import ContextVar

log = logging.getLogger("funker.progress_log")
#: The name of the function that this thread is deploying. Deploys may run in parallel.
_function = ContextVar("function", default="")


def report_progress(message: str) -> None:
    """Log a short progress message."""
    name = _function.get()
    if name and not message.startswith(f"{name}: "):
        message = f"{name}: {message.lstrip()}"
    log.info("%s", message, extra={"function": name})


def report_warning(message: str) -> None:
    """Log a warning about the work in progress. Unlike a progress message, it stays on screen."""
    name = _function.get()
    prefix = f"{name}: " if name else ""
    log.info(
        "%swarning: %s", prefix, message, extra={"function": name, "warning": prefix + message}
    )


@contextlib.contextmanager
def progress_prefix(function: str) -> Iterator[None]:
    """Prefix this thread's progress messages with the function's name."""
    token = _function.set(function)
    try:
        yield
    finally:
        _function.reset(token)


@contextlib.contextmanager
def progress_handler(
    show: Callable[[str], None], *, warn: Callable[[str], object] | None = None
) -> Iterator[None]:
    """Pass the progress messages of all threads to `show`, but warnings to `warn` if it is set."""
    handler = _Handler(show, warn)
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.removeHandler(handler)


class _Handler(logging.Handler):
    def __init__(self, show: Callable[[str], None], warn: Callable[[str], object] | None) -> None:
        super().__init__()
        self._show = show
        self._warn = warn

    def emit(self, record: logging.LogRecord) -> None:
        if self._warn and (warning := getattr(record, "warning", "")):
            self._warn(warning)
        else:
            self._show(record.getMessage())
