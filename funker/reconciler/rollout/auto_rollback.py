"""When a stack's function is rolled back because its new version is broken. Pure.

`funker deploy` tries a new version beside the present one. `docker stack deploy` replaces the
present version at once, and with one-shot replicas the swarm can't tell a bad version from a good
one. So the reconciler rolls the function back, if the version before could be loaded.

Broken code is rolled back at once. Other errors may go away: the handler may wait for a database of
the same stack, for example. A crash loop is rolled back during the version's watch period.
"""

from __future__ import annotations

import re

from funker.protocol.status import CrashLoop

#: Seconds after which a version counts as good, if calls were served.
PROVEN_S = 5.0
#: Seconds for which a version without a working handler may wait for something.
PATIENCE_S = 30.0
#: How errors of broken code begin, in Python and in JavaScript.
_BROKEN = re.compile(
    r"(Syntax|Indentation|Tab|Import|ModuleNotFound|Name|Attribute|Reference)Error\b"
    r"|Error \[ERR_MODULE_NOT_FOUND\]"
)


class AutoRollback:
    """Follows the versions of a function."""

    __slots__ = ("_back", "_good", "_has_served", "_now", "_previous", "_since", "refused")

    def __init__(self) -> None:
        #: Why the newest version was rolled back; empty: no rollback.
        self.refused = ""
        #: The version after the rollback.
        self._back = ""
        #: The last good version; empty once it can't be loaded any more.
        self._good = ""
        #: The last good version before the present one.
        self._previous = ""
        #: The present version, since when, and whether calls were served.
        self._now, self._since, self._has_served = "", 0.0, False

    def hear(self, version: str, now: float, *, failing: str, serves: bool) -> str:
        """Return the version to roll back to; empty to do nothing.

        `failing` is why the handler of the present `version` can't be loaded, if so. `serves`:
        replicas take calls or have just answered some, and none is about to be replaced.
        """
        if version != self._now:
            self._now = version
            self._since = now
            self._has_served = False
            self._previous = "" if version in (self._back, self._good) else self._good
            if version != self._back:
                self.refused = self._back = ""
        if failing:
            if self._good == version:  # something else is gone, which all versions need
                self._good = ""
            if not self._good or (now < self._since + PATIENCE_S and not _BROKEN.match(failing)):
                return ""
            first_line = failing.partition("\n")[0]
            return self._go_back(self._good, "can't be loaded", first_line)
        self._has_served |= serves
        if self._has_served and now >= self._since + PROVEN_S:
            self._good = version
        return ""

    def hear_crash_loop(self, loop: CrashLoop, now: float, *, watch_s: float) -> str:
        """Return the version to roll back to, because the present one crash-loops, or nothing."""
        if self._good == self._now:
            self._good = self._previous  # a version that crash-loops is no target
        if not self._previous or now >= self._since + watch_s:
            return ""
        return self._go_back(self._previous, "is in a crash loop", str(loop))

    def _go_back(self, version: str, problem: str, details: str) -> str:
        self.refused = f"its new version {problem}, so the previous version is back: {details}"
        self._back = version
        self._good = ""
        self._previous = ""
        return version
