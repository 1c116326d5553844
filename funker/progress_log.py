"""The steps of commands that take a while, as log records.

    announce("building funker/add:1f3a9c")

The command line shows the steps (`cli/output.py`), and the reconciler logs them. In other programs
the logger `funker.progress_log` has them, from the level INFO.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterator
from contextvars import ContextVar

log = logging.getLogger("funker.progress_log")
#: The function that this thread deploys. Several functions may be deployed at once.
_function = ContextVar("function", default="")


def announce(step: str) -> None:
    """Log the current step, in a few words."""
    name = _function.get()
    if name and not step.startswith(f"{name}: "):
        step = f"{name}: {step.lstrip()}"
    log.info("%s", step, extra={"function": name})


@contextlib.contextmanager
def steps_of(function: str) -> Iterator[None]:
    """Put the function's name before each step of this thread."""
    token = _function.set(function)
    try:
        yield
    finally:
        _function.reset(token)


@contextlib.contextmanager
def shown_by(show: Callable[[str], None]) -> Iterator[None]:
    """Pass the steps of all threads to `show`."""
    handler = _Handler(show)
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.removeHandler(handler)


class _Handler(logging.Handler):
    def __init__(self, show: Callable[[str], None]) -> None:
        super().__init__()
        self._show = show

    def emit(self, record: logging.LogRecord) -> None:
        self._show(record.getMessage())
