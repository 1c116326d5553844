"""Compares each function's recent latency with its baseline, using the stored rollups.

A version's latency baseline changes slowly, so it is cached.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from funker.jobs.history.rollup_store import MinutesStore
from funker.telemetry.function_conditions import QUIET_S
from funker.telemetry.latency_regression import FEWEST, UNKNOWN, Counts, Pace, pace
from funker.telemetry.rollups import MINUTE_S, RECENT_MIN, CallMinute

#: Time span of the sparkline in the function list, in minutes.
LINE_MIN = 15
#: How long a version's baseline, and the time of an idle function's last call, are cached.
PAST_S = LINE_MIN * MINUTE_S
#: Time budget for loading baselines in one refresh. With a thousand functions, the first comparison
#: takes several refreshes.
BUDGET_S = 0.2
#: How many earlier versions to search for one with enough calls to serve as the baseline.
MAX_BACK = 5


class Present(NamedTuple):
    """The function and version currently deployed under a name."""

    #: 0 if unknown.
    version: int = 0
    #: Unix time at which the function was created. Older rollups belong to a namesake.
    created: float = 0.0


class _Past(NamedTuple):
    #: The version that this baseline is for.
    present: Present
    read_at: float
    #: The calls of the latest earlier version that had enough of them.
    before: Counts = Counts()
    #: The version that replaced it, to which a regression is attributed.
    since: int = 0
    #: The current version's own calls from before the recent window.
    earlier: Counts = Counts()


class Paces:
    """The latency of each recently called function, compared with its baseline. Not thread-safe."""

    def __init__(self, store: MinutesStore) -> None:
        self._store = store
        self._known: tuple[tuple[float, int], Mapping[str, Present]] = ((-1, 0), {})
        self._pasts: dict[str, _Past] = {}
        #: Whether the last refresh compared all functions within its time budget.
        self.is_whole = True
        #: The rollups of the last `SPARKLINE_MINUTES`, by function.
        self.minutes: Mapping[str, list[CallMinute]] = {}
        self.paces: dict[str, Pace] = {}
        self._last_calls: dict[tuple[str, float], tuple[float, float]] = {}

    def read(
        self, now: float, functions: Mapping[str, Present], *, compares_all: bool = False
    ) -> None:
        """Update the comparisons if there are new rollups or versions. `now` is a Unix time.

        `compare_all` ignores `LOAD_BUDGET_S`.
        """
        # Includes the row count: two routers can report the same minute at different times.
        newest = self._store.newest()
        # Even without new rollups, old ones must age out of the window.
        cache_key = max(newest, (_minutes_ago(2, now), 0)), functions
        if cache_key == self._known and self.is_whole:
            return
        self._known = cache_key
        by_function: dict[str, list[CallMinute]] = defaultdict(list)
        for rollup in self._store.since(_minutes_ago(LINE_MIN, now)):
            by_function[rollup.function].append(rollup)
        previous_latencies = self.paces
        self.minutes = by_function
        self.paces = {}
        self._pasts = {
            name: baseline for name, baseline in self._pasts.items() if name in by_function
        }
        self.is_whole = True
        deadline = math.inf if compares_all else time.monotonic() + BUDGET_S
        has_begun = False
        since = _minutes_ago(RECENT_MIN, now)
        for name, rollups in by_function.items():
            present = functions.get(name, Present())
            if not present.version:
                present = present._replace(version=rollups[-1].version)
            # A removed function may have had the same name and version number.
            own = [rollup for rollup in rollups if rollup.at >= present.created]
            recent = [rollup for rollup in own if rollup.version == present.version]
            last = [rollup for rollup in recent if rollup.at >= since]
            counts = Counts.of(last)
            past = self._pasts.get(name)
            said = previous_latencies.get(name)
            if past is not None and past.present != present:
                past = said = None
            if counts.calls >= FEWEST and (past is None or now >= past.read_at + PAST_S):
                if not has_begun or time.monotonic() < deadline:
                    has_begun = True
                    past = self._past(name, present, now)
                    self._pasts[name] = past
                else:
                    self.is_whole = False
            past = past or _Past(present, now)
            earlier = past.earlier
            if earlier.calls < FEWEST:  # the version was new when its baseline was loaded
                earlier = Counts.of(rollup for rollup in recent if rollup.at < since)
            of_all = [rollup for rollup in own if rollup.at >= since]
            mended = self._mended(name, present, of_all, previous_latencies.get(name, UNKNOWN))
            self.paces[name] = pace(
                counts, past.before, earlier, version=past.since, last=said or UNKNOWN
            )._replace(**mended)

    def _mended(
        self, name: str, current: Present, recent: list[CallMinute], previous: Pace
    ) -> dict[str, Any]:
        """Return the `Latency` fields that report a recovery, if a slow version was just replaced.

        `previous` is the result of the last comparison, for whichever version. Returns {} if there
        is no recovery.
        """
        old_rollups = [rollup for rollup in recent if rollup.version != current.version]
        counts = Counts.of(
            rollup for rollup in old_rollups if rollup.version == old_rollups[-1].version
        )
        if counts.calls < FEWEST:
            return {}
        version = old_rollups[-1].version
        new = (rollup for rollup in recent if rollup.version == current.version)
        at = next((rollup.at for rollup in new), old_rollups[-1].at + MINUTE_S)
        past = self._past(name, current._replace(version=version), at)
        previous = Pace(previous.is_slower or previous.slow_version == version)
        was = pace(counts, past.before, past.earlier, version=past.since, last=previous)
        return {"slow_version": version, "mended_at": at} if was.is_slower else {}

    def last_calls(self, now: float, functions: Mapping[str, Present]) -> dict[str, float]:
        """Return the time of each idle function's last call, or 0 if it had none within a week."""
        cached = self._last_calls
        self._last_calls = {}
        for name, (_, created) in functions.items():
            if name not in self.minutes and now >= created + QUIET_S:
                read_at, at = cached.get((name, created), (-math.inf, 0.0))
                if now >= read_at + PAST_S:
                    read_at = now
                    at = self._store.last(name, created)
                self._last_calls[name, created] = read_at, at
        return {name: called_at for (name, _), (_, called_at) in self._last_calls.items()}

    def _past(self, function: str, current: Present, now: float) -> _Past:
        version, born = current
        until = _minutes_ago(RECENT_MIN, now)
        own = minutes = self._store.sample(function, version, born, now)
        before = Counts()
        since = version
        for _ in range(MAX_BACK):
            began = minutes[0].at if minutes else now
            last = self._store.version_before(function, since, born, began)
            if last is None:
                break
            minutes = self._store.sample(function, last, born, began + MINUTE_S)
            if (before := Counts.of(minutes)).calls >= FEWEST:
                break
            since = last
        earlier = Counts.of(rollup for rollup in own if rollup.at < until)
        return _Past(current, now, before, since, earlier)


def _minutes_ago(number: int, now: float) -> float:
    """Return the start time of the last `number` complete minutes."""
    return now // MINUTE_S * MINUTE_S - number * MINUTE_S
