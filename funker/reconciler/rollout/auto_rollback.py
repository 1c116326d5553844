"""Decides when to roll back a stack function whose new version is broken. Pure.

`funker deploy` tests a new version alongside the current one. `docker stack deploy` replaces the
current version immediately, and with one-shot replicas Swarm can't tell a bad version from a good
one. The reconciler therefore rolls the function back, provided that the previous version loaded.

Errors in the code cause an immediate rollback. Other load errors get a grace period, since they may
be transient: the handler may be waiting for a database in the same stack, for example. A crash loop
causes a rollback during the version's watch period.
"""

from __future__ import annotations

import re

from funker.protocol.status import CrashLoop

#: Seconds after which a version counts as good, provided that it has served.
STABLE_AFTER_S = 5.0
#: Seconds for which a new version may fail to load with an error that could be transient.
LOAD_GRACE_S = 30.0
#: Matches the Python and JavaScript errors that indicate broken code and won't resolve on retry.
_CODE_ERROR = re.compile(
    r"(Syntax|Indentation|Tab|Import|ModuleNotFound|Name|Attribute|Reference)Error\b"
    r"|Error \[ERR_MODULE_NOT_FOUND\]"
)


class AutoRollback:
    """Tracks the versions of one stack function and its last known good version."""

    __slots__ = (
        "_current",
        "_has_served",
        "_last_good",
        "_previous",
        "_restored",
        "_since",
        "rollback_reason",
    )

    def __init__(self) -> None:
        #: Why the newest version was rolled back. Empty if it wasn't.
        self.rollback_reason = ""
        #: The version that the rollback restored.
        self._restored = ""
        #: The last known good version. Cleared if it no longer loads.
        self._last_good = ""
        #: The last known good version before the current one.
        self._previous = ""
        #: The current version.
        self._current = ""
        #: When the current version was first observed.
        self._since = 0.0
        #: Whether the current version has served calls.
        self._has_served = False

    def observe(self, version: str, now: float, *, failing: str, is_serving: bool) -> str:
        """Record the current version's state. Return the version to roll back to, or "".

        `failing` is the handler's load error, if any. `is_serving` means that replicas are ready or
        have just completed calls, and that no rollout is in progress.
        """
        if version != self._current:
            self._current = version
            self._since = now
            self._has_served = False
            self._previous = "" if version in (self._restored, self._last_good) else self._last_good
            if version != self._restored:
                self.rollback_reason = self._restored = ""
        if failing:
            if self._last_good == version:  # a dependency of all versions is probably down
                self._last_good = ""
            if not self._last_good or (
                now < self._since + LOAD_GRACE_S and not _CODE_ERROR.match(failing)
            ):
                return ""
            first_line = failing.partition("\n")[0]
            return self._roll_back_to(self._last_good, "can't be loaded", first_line)
        self._has_served |= is_serving
        if self._has_served and now >= self._since + STABLE_AFTER_S:
            self._last_good = version
        return ""

    def on_crash_loop(self, loop: CrashLoop, now: float, *, watch_s: float) -> str:
        """Record a crash loop of the current version. Return the version to roll back to, or ""."""
        if self._last_good == self._current:
            self._last_good = self._previous  # never roll back to a version that crash-loops
        if not self._previous or now >= self._since + watch_s:
            return ""
        return self._roll_back_to(self._previous, "is in a crash loop", str(loop))

    def _roll_back_to(self, version: str, problem: str, details: str) -> str:
        self.rollback_reason = (
            f"its new version {problem}, so the previous version is back: {details}"
        )
        self._restored = version
        self._last_good = ""
        self._previous = ""
        return version
