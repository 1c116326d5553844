"""Compares how fast functions answer now with how fast they did before.

Reads the minutes that are stored. The past of a version changes slowly, so it is read rarely.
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

#: Minutes of the line in a list of functions.
LINE_MIN = 15
#: Seconds for which a version's past is remembered, and for reading pasts at a time. With a
#: thousand functions, the first comparison takes several rounds.
PAST_S, BUDGET_S = LINE_MIN * MINUTE_S, 0.2
#: How many versions to go back, until one has enough calls.
MAX_BACK = 5


class Present(NamedTuple):
    """What runs now under a function's name."""

    #: The number of the version. 0: unknown.
    version: int = 0
    #: A Unix time. The name may have belonged to another function before.
    created: float = 0.0


class _Past(NamedTuple):
    #: Whose past this is.
    present: Present
    read_at: float
    #: The calls of the version before, and the version that followed.
    before: Counts = Counts()
    since: int = 0
    #: The earlier calls of the same version.
    earlier: Counts = Counts()


class Paces:
    """The pace of each function that was called in the last minutes. Not thread-safe."""

    def __init__(self, store: MinutesStore) -> None:
        self._store = store
        self._known: tuple[tuple[float, int], Mapping[str, Present]] = ((-1, 0), {})
        self._pasts: dict[str, _Past] = {}
        #: Whether the last reading has compared all functions.
        self.is_whole = True
        #: The last `LINE_MIN` minutes, by function.
        self.minutes: Mapping[str, list[CallMinute]] = {}
        self.paces: dict[str, Pace] = {}
        self._last_calls: dict[tuple[str, float], tuple[float, float]] = {}

    def read(
        self, now: float, functions: Mapping[str, Present], *, compares_all: bool = False
    ) -> None:
        """Read the minutes that have ended since the last time. `now` is a Unix time.

        With `compares_all`, this may take longer than `BUDGET_S`.
        """
        # Two routers can count the same minute, and their rows come one after the other.
        newest = self._store.newest()
        # Without new minutes, the old ones still go out of date.
        known = max(newest, (_minutes_ago(2, now), 0)), functions
        if known == self._known and self.is_whole:
            return
        self._known = known
        by_function: dict[str, list[CallMinute]] = defaultdict(list)
        for each in self._store.since(_minutes_ago(LINE_MIN, now)):
            by_function[each.function].append(each)
        self.minutes, last_paces, self.paces = by_function, self.paces, {}
        self._pasts = {name: past for name, past in self._pasts.items() if name in by_function}
        self.is_whole = True
        give_up = math.inf if compares_all else time.monotonic() + BUDGET_S
        has_begun = False
        since = _minutes_ago(RECENT_MIN, now)
        for name, minutes in by_function.items():
            present = functions.get(name, Present())
            if not present.version:
                present = present._replace(version=minutes[-1].version)
            # Another function may have had the name before, and the same version's number.
            own = [each for each in minutes if each.at >= present.created]
            recent = [each for each in own if each.version == present.version]
            last = [each for each in recent if each.at >= since]
            counts = Counts.of(last)
            past = self._pasts.get(name)
            said = last_paces.get(name)
            if past is not None and past.present != present:
                past = said = None
            if counts.calls >= FEWEST and (past is None or now >= past.read_at + PAST_S):
                if not has_begun or time.monotonic() < give_up:
                    has_begun = True
                    past = self._past(name, present, now)
                    self._pasts[name] = past
                else:
                    self.is_whole = False
            past = past or _Past(present, now)
            earlier = past.earlier
            if earlier.calls < FEWEST:  # the version was new when its past was read
                earlier = Counts.of(each for each in recent if each.at < since)
            of_all = [each for each in own if each.at >= since]
            mended = self._mended(name, present, of_all, last_paces.get(name, UNKNOWN))
            self.paces[name] = pace(
                counts, past.before, earlier, version=past.since, last=said or UNKNOWN
            )._replace(**mended)

    def _mended(
        self, name: str, present: Present, recent: list[CallMinute], last: Pace
    ) -> dict[str, Any]:
        """Return the fields of a `Pace` if the present version has replaced a slow one.

        `last` is the result of the last comparison, whatever the version.
        """
        old = [each for each in recent if each.version != present.version]
        counts = Counts.of(each for each in old if each.version == old[-1].version)
        if counts.calls < FEWEST:
            return {}
        version = old[-1].version
        new = (each for each in recent if each.version == present.version)
        at = next((each.at for each in new), old[-1].at + MINUTE_S)
        past = self._past(name, present._replace(version=version), at)
        last = Pace(last.is_slower or last.slow_version == version)
        was = pace(counts, past.before, past.earlier, version=past.since, last=last)
        return {"slow_version": version, "mended_at": at} if was.is_slower else {}

    def last_calls(self, now: float, functions: Mapping[str, Present]) -> dict[str, float]:
        """Return when functions without recent calls were called last. 0: not within a week."""
        known = self._last_calls
        self._last_calls = {}
        for name, (_, created) in functions.items():
            if name not in self.minutes and now >= created + QUIET_S:
                read_at, at = known.get((name, created), (-math.inf, 0.0))
                if now >= read_at + PAST_S:
                    read_at = now
                    at = self._store.last(name, created)
                self._last_calls[name, created] = read_at, at
        return {name: at for (name, _), (_, at) in self._last_calls.items()}

    def _past(self, function: str, present: Present, now: float) -> _Past:
        version, born = present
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
        earlier = Counts.of(each for each in own if each.at < until)
        return _Past(present, now, before, since, earlier)


def _minutes_ago(number: int, now: float) -> float:
    """Return when the last `number` whole minutes began."""
    return now // MINUTE_S * MINUTE_S - number * MINUTE_S
