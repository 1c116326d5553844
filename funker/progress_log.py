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


def report_progress(message: str, *, is_step: bool = False) -> None:
    """Log a short progress message. `is_step` marks a step of an image's build."""
    name = _function.get()
    if name and not message.startswith(f"{name}: "):
        message = f"{name}: {message.lstrip()}"
    log.info("%s", message, extra={"function": name, "is_step": is_step})


def report_warning(message: str, *, source: object = "") -> None:
    """Log a warning about the work in progress. Unlike a progress message, it stays on screen.

    A warning about a `source` counts as a repeat for the other functions of that source.
    """
    name = _function.get()
    prefix = f"{name}: " if name else ""
    log.info(
        "%swarning: %s",
        prefix,
        message,
        extra={
            "function": name,
            "warning": prefix + message,
            "key": f"{source or name}\0{message}",
        },
    )


def report_note(message: str) -> None:
    """Log a message that stays on screen, but is no warning."""
    log.info("%s", message, extra={"function": _function.get(), "is_note": True})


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
    show: Callable[[str], None],
    *,
    warn: Callable[[str], object] | None = None,
    note: Callable[[str], None] | None = None,
    step: Callable[[str], None] | None = None,
    is_repeat: Callable[[str], bool] = lambda _: False,
) -> Iterator[None]:
    """Pass the progress messages of all threads to `show`, unless another handler takes them."""
    handler = _Handler(show, warn, note or show, step or show)
    handler.addFilter(lambda record: not (hasattr(record, "key") and is_repeat(record.key)))
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.removeHandler(handler)


class _Handler(logging.Handler):
    def __init__(
        self,
        show: Callable[[str], None],
        warn: Callable[[str], object] | None,
        note: Callable[[str], None],
        step: Callable[[str], None],
    ) -> None:
        super().__init__()
        self._show = show
        self._warn = warn
        self._note = note
        self._step = step

    def emit(self, record: logging.LogRecord) -> None:
        if self._warn and (warning := getattr(record, "warning", "")):
            self._warn(warning)
        elif getattr(record, "is_note", False):
            self._note(record.getMessage())
        elif getattr(record, "is_step", False):
            self._step(record.getMessage())
        else:
            self._show(record.getMessage())
