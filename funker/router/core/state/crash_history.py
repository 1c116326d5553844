"""Counts a function's crashes, and detects crash loops. Pure.

A crash is the death of a ready process that no call caused. Replicas report crashes with CRASHED.
If an entire replica dies, the router records the crash itself.

- A crash loop is `CRASH_LOOP_THRESHOLD` consecutive crashes, each of a process that started after
  the previous crash. So replicas that crash simultaneously count once.
- The count resets after `RESET_AFTER_S` without a crash, and on each deploy.
- A crash loop ends when the next crash is overdue.
"""

from __future__ import annotations

from math import inf

from funker.protocol.status import CrashLoop

#: Number of consecutive crashes that make a crash loop.
CRASH_LOOP_THRESHOLD = 3
#: After this long without a crash, earlier crashes no longer count.
RESET_AFTER_S = 600.0
#: A crash loop ends after twice its crash interval plus this margin, which allows for restarting a
#: replica and detecting its death.
RESTART_MARGIN_S = 30.0
#: How late a crash report may arrive. The next process can be ready before it does.
_REPORT_DELAY_S = 0.25


class CrashHistory:
    __slots__ = ("_at", "_consecutive", "_how", "_interval_s", "_uptime_s", "total")

    def __init__(self) -> None:
        #: Number of crashes since the router started.
        self.total = 0
        self._consecutive = 0
        # The last counted crash: its time, the interval since the previous one, and the process's
        # uptime and cause of death.
        self._at = -inf
        self._interval_s = 0.0
        self._uptime_s = 0.0
        self._how = ""

    def add(self, how: str, *, at: float, uptime_s: float, count: int = 1) -> None:
        """Record `count` consecutive crashes. The last process had been ready for `uptime_s`."""
        self.total += count
        if at - self._at >= RESET_AFTER_S:
            self._consecutive = 0
        elif at - uptime_s < self._at - _REPORT_DELAY_S or at < self._at + _REPORT_DELAY_S:
            return  # the process ran concurrently with the one that crashed last
        self._interval_s = at - self._at if self._consecutive else uptime_s
        self._consecutive += count
        self._at = at
        self._uptime_s = uptime_s
        self._how = how

    def reset(self) -> None:
        """Reset the count of consecutive crashes, because the replicas have been replaced."""
        self._consecutive = 0
        self._at = -inf

    def loop(self, now: float) -> CrashLoop | None:
        """Return the ongoing crash loop, if any."""
        if (
            self._consecutive < CRASH_LOOP_THRESHOLD
            or now > self._at + 2 * self._interval_s + RESTART_MARGIN_S
        ):
            return None
        return CrashLoop(
            crashes=self._consecutive, how=self._how, uptime_s=round(self._uptime_s, 1)
        )
