"""Decides whether the shared process of `isolation: none` crashed by itself or because of a call.
Pure.

A crash without a call counts as the process's own. A crash during or just after a call is
ambiguous: under steady load, even a crash that no call causes hits a call. Only evidence makes an
ambiguous crash count, so that bad input never looks like a crash loop:

- After two ambiguous crashes at the same uptime, the next process gets no calls around that uptime.
  Calls wait meanwhile. If the process crashes anyway, all three crashes count.
- From then on, each crash at that uptime counts, without another pause.
- If the process survives the pause, the calls were the cause. No pause follows for `COOLDOWN_S`.
"""

from __future__ import annotations

#: Seconds after the end of a call in which the call may still have caused a crash. A gateway
#: notices the death of a web server, and ends its visit, before the front does.
AFTER_CALL_S = 0.5
#: Seconds by which two uptimes may differ and still count as the same.
TOLERANCE_S = 0.75
#: The most seconds that a pause allows for running calls to end. A visit takes up to 3 s.
MAX_DRAIN_S = 3.25
#: Seconds without a pause after a process has survived one.
COOLDOWN_S = 600.0

_NEVER = float("inf")


class CrashAttribution:
    """Follows the successive processes of one replica. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        #: When the current process gets no calls. Never: no pause is planned.
        self.pause_from = self.pause_until = _NEVER
        self._loaded_at = 0.0
        self._call_ended_at = -_NEVER
        self._longest_call_s = 0.0
        # The uptimes of the last ambiguous crashes, and of the last crash that counted.
        self._ambiguous: list[float] = []
        self._confirmed_s = _NEVER
        self._cooldown_until = -_NEVER

    def on_loaded(self, now: float) -> None:
        """A new process is ready. Plan its pause, if it needs one."""
        self._loaded_at = now
        self._call_ended_at = -_NEVER
        self.pause_from = self.pause_until = _NEVER
        if len(self._ambiguous) >= 2 and now >= self._cooldown_until:
            lead_s = min(self._longest_call_s, MAX_DRAIN_S) + AFTER_CALL_S + TOLERANCE_S
            self.pause_from = now + min(self._ambiguous) - lead_s
            self.pause_until = now + max(self._ambiguous) + TOLERANCE_S

    def on_call_ended(self, started_at: float, now: float) -> None:
        self._call_ended_at = now
        self._longest_call_s = max(self._longest_call_s, now - started_at)

    def on_survived(self, now: float) -> None:
        """The process has outlived its pause."""
        self.pause_from = self.pause_until = _NEVER
        self._ambiguous = []
        self._cooldown_until = now + COOLDOWN_S

    def on_crash(self, now: float, *, has_calls: bool) -> int:
        """Return how many crashes count now: 0, this one, or also the ambiguous ones before it."""
        self.pause_from = self.pause_until = _NEVER
        uptime_s = now - self._loaded_at
        alike = [other for other in self._ambiguous if abs(other - uptime_s) <= TOLERANCE_S]
        is_ambiguous = has_calls or now < self._call_ended_at + AFTER_CALL_S
        if is_ambiguous and abs(uptime_s - self._confirmed_s) > TOLERANCE_S:
            self._ambiguous = [*alike[-1:], uptime_s]
            self._confirmed_s = _NEVER
            return 0
        self._ambiguous = []
        self._confirmed_s = uptime_s
        return 1 + len(alike)
