"""Detects an increased error rate in a new version of a function. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from funker.telemetry.latency_regression import fails_more


@dataclass(slots=True)
class CallCount:
    """Accumulates calls and errors from the router's counters, which reset when it restarts."""

    calls: int = 0
    errors: int = 0
    _last: tuple[int, int] | None = None

    def update(self, calls: int, errors: int) -> None:
        previous = self._last
        if previous is not None:
            was_reset = calls < previous[0]
            self.calls += calls if was_reset else calls - previous[0]
            self.errors += errors if was_reset else errors - previous[1]
        self._last = calls, errors

    @property
    def error_rate(self) -> float:
        return self.errors / self.calls if self.calls else 0.0


class Regression:
    """Compares the error rate of a function's current version with that of the previous one."""

    __slots__ = ("_current", "_previous", "_version")

    def __init__(self) -> None:
        self._version = ""
        self._current = CallCount()
        self._previous = CallCount()

    def update(self, version: str, calls: int, errors: int) -> None:
        """Record the router's cumulative call and error counters for the function."""
        if version != self._version:
            if self._version:
                self._previous = self._current
                self._current = CallCount()
            self._version = version
        self._current.update(calls, errors)

    @property
    def problem(self) -> str:
        current = self._current
        previous = self._previous
        if not fails_more(current.calls, current.errors, previous.calls, previous.errors):
            return ""
        return (
            f"its new version fails more often: {current.errors} of {current.calls} calls, "
            f"{previous.errors} of {previous.calls} before"
        )
