"""Shows the progress of a long transfer as a bar, next to the current progress message."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from funker.cli import output

_WIDTH = 20
_REFRESH_INTERVAL_S = 0.1


def format_bar(done: int, total: int, unit: Callable[[int], str] = output.size) -> str:
    """Format a bar with the percentage and what is done. `total` may be too low an estimate."""
    fraction = min(done / total, 1.0) if total else 0.0
    bar = ("━" * int(fraction * _WIDTH)).ljust(_WIDTH, "·")
    return f"{bar} {int(fraction * 100)}% {unit(done)}"


class _Line:
    """The bar and the latest progress message."""

    def __init__(self, show: Callable[[str], None], unit: Callable[[int], str]) -> None:
        self._show = show
        self._unit = unit
        self._bar = ""
        self._message = ""
        self._refresh_at = 0.0

    def set_message(self, message: str) -> None:
        self._message = message
        self._show(f"{self._bar} {message}")

    def set_progress(self, done: int, total: int) -> None:
        if time.monotonic() >= self._refresh_at:
            self._refresh_at = time.monotonic() + _REFRESH_INTERVAL_S
            self._bar = format_bar(done, total, self._unit)
            self._show(f"{self._bar} {self._message}")


@contextlib.contextmanager
def progress_bar(unit: Callable[[int], str] = output.size) -> Iterator[Callable[[int, int], None]]:
    """Display progress messages, and yield a function that takes the bytes done and expected.

    `unit` formats the amount, if it counts something else. Only a terminal gets the bar.
    """
    from funker.progress_log import progress_handler

    with output.progress() as show:
        line = _Line(show if output.supports_animation() else lambda _: None, unit)
        with progress_handler(line.set_message):
            yield line.set_progress
