"""Detects an increased error rate in a new version of a function. Pure."""

from __future__ import annotations

from funker.spec.rollout import CallCount
from funker.telemetry.error_rates import fails_more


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
        self._current = self._current.updated(calls, errors)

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
