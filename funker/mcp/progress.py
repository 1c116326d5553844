"""Builds the progress notifications of a tool call, and limits their rate. Pure."""

from __future__ import annotations

from typing import Any

#: The token bucket: notifications that may follow each other at once, and the sustained rate.
BURST = 10
PER_SECOND = 10.0


class Progress:
    """The notifications for one progress token. Times are in seconds."""

    def __init__(self, token: object, now: float) -> None:
        self._token = token
        self._count = 0
        self._allowance = float(BURST)
        self._updated_at = now

    def advance(self, message: str, now: float) -> dict[str, Any] | None:
        """Count a step. Return its notification, or None if that would exceed the rate."""
        self._count += 1
        self._allowance = min(BURST, self._allowance + (now - self._updated_at) * PER_SECOND)
        self._updated_at = now
        if self._allowance < 1:
            return None
        self._allowance -= 1
        params = {"progressToken": self._token, "progress": self._count, "message": message}
        return {"jsonrpc": "2.0", "method": "notifications/progress", "params": params}
