"""Counts the crashes of a function, and decides whether they are a crash loop. Pure.

A crash is the end of a ready process that no call has caused. Replicas report crashes (CRASHED).
A replica that dies as a whole can't, so the router reports that one itself.

- A crash loop is `LOOP` crashes in a row: each of a process that started after the crash before.
  So replicas that all crash at the same moment count once.
- The count starts anew after `STABLE_S` without a crash, and with each deploy.
- A crash loop is over when the next crash is overdue.
"""

from __future__ import annotations

from math import inf

from funker.protocol.status import CrashLoop

#: Crashes in a row that make a crash loop.
LOOP = 3
#: Seconds without a crash after which earlier crashes no longer count.
STABLE_S = 600.0
#: Seconds for which a crash loop outlasts twice the interval of its crashes: the time to restart
#: a replica and to notice its death.
RESTART_S = 30.0
#: Seconds by which a report may be late. The next process may be ready before the report arrives.
_REPORT_DELAY_S = 0.25


class CrashHistory:
    __slots__ = ("_at", "_how", "_in_a_row", "_interval_s", "_uptime_s", "total")

    def __init__(self) -> None:
        #: All crashes since the router's start.
        self.total = 0
        self._in_a_row = 0
        # The last crash in the row: its time, the seconds since the one before, and its process.
        self._at = -inf
        self._interval_s = self._uptime_s = 0.0
        self._how = ""

    def add(self, how: str, *, at: float, uptime_s: float, count: int = 1) -> None:
        """Add `count` successive crashes. The last one ended a process that was ready for
        `uptime_s`."""
        self.total += count
        if at - self._at >= STABLE_S:
            self._in_a_row = 0
        elif at - uptime_s < self._at - _REPORT_DELAY_S or at < self._at + _REPORT_DELAY_S:
            return  # the process ran beside the one that crashed last
        self._interval_s = at - self._at if self._in_a_row else uptime_s
        self._in_a_row += count
        self._at = at
        self._uptime_s = uptime_s
        self._how = how

    def reset(self) -> None:
        """Forget the crashes in a row, because other replicas run now."""
        self._in_a_row = 0
        self._at = -inf

    def loop(self, now: float) -> CrashLoop | None:
        """Return the crash loop that lasts now, if any."""
        if self._in_a_row < LOOP or now > self._at + 2 * self._interval_s + RESTART_S:
            return None
        return CrashLoop(crashes=self._in_a_row, how=self._how, uptime_s=round(self._uptime_s, 1))
