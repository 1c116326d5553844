"""Compares each function's recent latency with its baseline, using the stored rollups.

A version's latency baseline changes slowly, so it is cached.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from funker.jobs.history.rollup_store import RollupStore
from funker.telemetry.error_rates import MIN_SAMPLES
from funker.telemetry.function_conditions import UNUSED_THRESHOLD_S
from funker.telemetry.latency_regression import (
    UNKNOWN,
    CallTotals,
    Latency,
    compare_latency,
)
from funker.telemetry.rollups import MINUTE_S, RECENT_MINUTES, Rollup

#: Time span of the sparkline in the function list, in minutes.
SPARKLINE_MINUTES = 15
#: How long a version's baseline, and the time of an idle function's last call, are cached.
BASELINE_TTL_S = SPARKLINE_MINUTES * MINUTE_S
#: Time budget for loading baselines in one refresh. With a thousand functions, the first comparison
#: takes several refreshes.
LOAD_BUDGET_S = 0.2
#: How many earlier versions to search for one with enough calls to serve as the baseline.
MAX_VERSIONS_BACK = 5


class CurrentVersion(NamedTuple):
    """The function and version currently deployed under a name."""

    #: 0 if unknown.
    version: int = 0
    #: Unix time at which the function was created. Older rollups belong to a namesake.
    created: float = 0.0


class _Baseline(NamedTuple):
    #: The version that this baseline is for.
    current: CurrentVersion
    loaded_at: float
    #: The calls of the latest earlier version that had enough of them.
    previous_version_counts: CallTotals = CallTotals()
    #: The version that replaced it, to which a regression is attributed.
    since_version: int = 0
    #: The current version's own calls from before the recent window.
    same_version_counts: CallTotals = CallTotals()


class Baselines:
    """The latency of each recently called function, compared with its baseline. Not thread-safe."""

    def __init__(self, store: RollupStore) -> None:
        self._store = store
        self._cache_key: tuple[tuple[float, int], Mapping[str, CurrentVersion]] = ((-1, 0), {})
        self._baselines: dict[str, _Baseline] = {}
        #: Whether the last refresh compared all functions within its time budget.
        self.is_complete = True
        #: The rollups of the last `SPARKLINE_MINUTES`, by function.
        self.rollups: Mapping[str, list[Rollup]] = {}
        self.latencies: dict[str, Latency] = {}
        self._last_calls: dict[tuple[str, float], tuple[float, float]] = {}

    def refresh(
        self, now: float, functions: Mapping[str, CurrentVersion], *, compare_all: bool = False
    ) -> None:
        """Update the comparisons if there are new rollups or versions. `now` is a Unix time.

        `compare_all` ignores `LOAD_BUDGET_S`.
        """
        # Includes the row count: two routers can report the same minute at different times.
        newest = self._store.newest()
        # Even without new rollups, old ones must age out of the window.
        cache_key = max(newest, (_minutes_ago(2, now), 0)), functions
        if cache_key == self._cache_key and self.is_complete:
            return
        self._cache_key = cache_key
        by_function: dict[str, list[Rollup]] = defaultdict(list)
        for rollup in self._store.since(_minutes_ago(SPARKLINE_MINUTES, now)):
            if rollup.calls:  # a minute may have only refusals
                by_function[rollup.function].append(rollup)
        previous_latencies = self.latencies
        self.rollups = by_function
        self.latencies = {}
        self._baselines = {
            name: baseline for name, baseline in self._baselines.items() if name in by_function
        }
        self.is_complete = True
        deadline = math.inf if compare_all else time.monotonic() + LOAD_BUDGET_S
        has_loaded_one = False
        since = _minutes_ago(RECENT_MINUTES, now)
        for name, rollups in by_function.items():
            current = functions.get(name, CurrentVersion())
            if not current.version:
                current = current._replace(version=rollups[-1].version)
            # A removed function may have had the same name and version number.
            since_created = [rollup for rollup in rollups if rollup.at >= current.created]
            version_rollups = [
                rollup for rollup in since_created if rollup.version == current.version
            ]
            recent_rollups = [rollup for rollup in version_rollups if rollup.at >= since]
            counts = CallTotals.of(recent_rollups)
            baseline = self._baselines.get(name)
            previous = previous_latencies.get(name)
            if baseline is not None and baseline.current != current:
                baseline = previous = None
            if counts.calls >= MIN_SAMPLES and (
                baseline is None or now >= baseline.loaded_at + BASELINE_TTL_S
            ):
                if not has_loaded_one or time.monotonic() < deadline:
                    has_loaded_one = True
                    baseline = self._load_baseline(name, current, now)
                    self._baselines[name] = baseline
                else:
                    self.is_complete = False
            baseline = baseline or _Baseline(current, now)
            earlier = baseline.same_version_counts
            if earlier.calls < MIN_SAMPLES:  # the version was new when its baseline was loaded
                earlier = CallTotals.of(rollup for rollup in version_rollups if rollup.at < since)
            recent_all_versions = [rollup for rollup in since_created if rollup.at >= since]
            recovery = self._recovery_fields(
                name, current, recent_all_versions, previous_latencies.get(name, UNKNOWN)
            )
            self.latencies[name] = compare_latency(
                counts,
                baseline.previous_version_counts,
                earlier,
                version=baseline.since_version,
                last=previous or UNKNOWN,
            )._replace(**recovery)

    def _recovery_fields(
        self, name: str, current: CurrentVersion, recent: list[Rollup], previous: Latency
    ) -> dict[str, Any]:
        """Return the `Latency` fields that report a recovery, if a slow version was just replaced.

        `previous` is the result of the last comparison, for whichever version. Returns {} if there
        is no recovery.
        """
        old_rollups = [rollup for rollup in recent if rollup.version != current.version]
        counts = CallTotals.of(
            rollup for rollup in old_rollups if rollup.version == old_rollups[-1].version
        )
        if counts.calls < MIN_SAMPLES:
            return {}
        version = old_rollups[-1].version
        new_rollups = (rollup for rollup in recent if rollup.version == current.version)
        replaced_at = next((rollup.at for rollup in new_rollups), old_rollups[-1].at + MINUTE_S)
        baseline = self._load_baseline(name, current._replace(version=version), replaced_at)
        previous = Latency(previous.is_slower or previous.slow_version == version)
        old_latency = compare_latency(
            counts,
            baseline.previous_version_counts,
            baseline.same_version_counts,
            version=baseline.since_version,
            last=previous,
        )
        return (
            {"slow_version": version, "recovered_at": replaced_at} if old_latency.is_slower else {}
        )

    def last_calls(self, now: float, functions: Mapping[str, CurrentVersion]) -> dict[str, float]:
        """Return the time of each idle function's last call, or 0 if it had none within a week."""
        cached = self._last_calls
        self._last_calls = {}
        for name, (_, created) in functions.items():
            if name not in self.rollups and now >= created + UNUSED_THRESHOLD_S:
                read_at, called_at = cached.get((name, created), (-math.inf, 0.0))
                if now >= read_at + BASELINE_TTL_S:
                    read_at = now
                    called_at = self._store.last(name, created)
                self._last_calls[name, created] = read_at, called_at
        return {name: called_at for (name, _), (_, called_at) in self._last_calls.items()}

    def _load_baseline(self, function: str, current: CurrentVersion, now: float) -> _Baseline:
        version, created = current
        until = _minutes_ago(RECENT_MINUTES, now)
        current_rollups = rollups = self._store.sample(function, version, created, now)
        before = CallTotals()
        since = version
        for _ in range(MAX_VERSIONS_BACK):
            began = rollups[0].at if rollups else now
            previous_version = self._store.version_before(function, since, created, began)
            if previous_version is None:
                break
            rollups = self._store.sample(function, previous_version, created, began + MINUTE_S)
            if (before := CallTotals.of(rollups)).calls >= MIN_SAMPLES:
                break
            since = previous_version
        earlier = CallTotals.of(rollup for rollup in current_rollups if rollup.at < until)
        return _Baseline(current, now, before, since, earlier)


def _minutes_ago(number: int, now: float) -> float:
    """Return the start time of the last `number` complete minutes."""
    return now // MINUTE_S * MINUTE_S - number * MINUTE_S
