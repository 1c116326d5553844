"""Detects regressions in a function's latency and error rate, and finds its bottleneck. Pure.

- The baseline is the previous version, or else the same version's earlier calls. With only the
  latter, the latency of a bad deploy would become the baseline within half an hour.
- Only successful calls count towards latency, because errors tend to be fast.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from math import sqrt
from typing import NamedTuple, Self

from funker.telemetry.error_rates import MIN_SAMPLES, fails_more
from funker.telemetry.rollups import COLD_START_KEY, Rollup, bucket_midpoint_ms, quantile_ms

#: A function is slow if its p50 latency significantly exceeds the baseline times this factor.
SLOWDOWN_FACTOR = 1.6
#: The p50 latency must also exceed the baseline by at least this much.
MIN_SLOWDOWN_MS = 10
#: Hysteresis: a slow function stays slow down to this fraction of the threshold's margin, so that
#: an hour of low traffic doesn't count as a recovery.
HYSTERESIS_FRACTION = 0.5
#: Standard deviations required to report a function as slow.
SLOW_Z_SCORE = 2.0
#: The fraction of the total time from which a callee, the queue or cold starts are the bottleneck.
BOTTLENECK_FRACTION = 0.6
#: The key in `spent` for the function's own work. The other keys are mostly names of callees.
OWN_KEY = ""
#: The key in `spent` for time in the queue. It isn't a valid function name.
QUEUE_KEY = "+queue"


class CallTotals(NamedTuple):
    """The sum of several rollups."""

    calls: int = 0
    errors: int = 0
    #: The latency histogram of successful calls, as in `Rollup`.
    took: Mapping[int, int] = {}
    #: Total milliseconds by `OWN_KEY`, `QUEUE_KEY`, `COLD_START_KEY` or the name of a callee.
    spent: Mapping[str, int] = {}

    @classmethod
    def of(cls, rollups: Iterable[Rollup]) -> Self:
        calls = 0
        errors = 0
        took: Counter[int] = Counter()
        spent: Counter[str] = Counter()
        for rollup in rollups:
            calls = calls + rollup.calls
            errors = errors + rollup.errors
            took.update(rollup.took)
            start_ms = rollup.others.get(COLD_START_KEY, 0)
            spent[QUEUE_KEY] += rollup.queue_ms - start_ms
            spent[OWN_KEY] += max(0, rollup.run_ms + start_ms - sum(rollup.others.values()))
            spent.update(rollup.others)
        return cls(calls, errors, dict(took), dict(spent))


class Latency(NamedTuple):
    """A function's latency and errors in the last minutes, compared with its baseline."""

    #: Whether latency has regressed. None if there are too few calls to tell.
    is_slower: bool | None = None
    #: The version that introduced the regression. 0 if it began within the current version.
    slower_since: int = 0
    #: The version that introduced the errors. 0 if unknown, or if they began within the version.
    failing_since: int = 0
    #: The current p50 latency.
    median_ms: float | None = None
    #: The baseline p50 latency.
    baseline_ms: float | None = None
    #: The current p95 latency.
    p95_ms: float | None = None
    #: Where the time was spent, as in `CallTotals`.
    spent: Mapping[str, int] = {}
    calls: int = 0
    errors: int = 0
    #: A replaced slow version whose calls are still in the recent window. 0 if there is none.
    slow_version: int = 0
    #: When that version was replaced, as Unix time.
    recovered_at: float = 0.0

    @property
    def bottleneck(self) -> str:
        """The key in `spent` with at least `BOTTLENECK_FRACTION` of the time, or else `OWN_KEY`."""
        key = max(self.spent, key=self.spent.__getitem__, default=OWN_KEY)
        return (
            key
            if self.spent.get(key, 0) >= BOTTLENECK_FRACTION * sum(self.spent.values())
            else OWN_KEY
        )


#: The result before any calls have been compared.
UNKNOWN = Latency()


def compare_latency(
    now: CallTotals,
    before: CallTotals,
    earlier: CallTotals,
    *,
    version: int,
    last: Latency = UNKNOWN,
) -> Latency:
    """Compare the recent calls (`now`) with two baselines.

    `before` has the calls of the previous version, and `earlier` the older calls of this `version`.
    `last` is the previous result for this version, for hysteresis.
    """
    margin_factor = HYSTERESIS_FRACTION if last.is_slower else 1.0
    slower = _is_slower(now, before, margin_factor)
    since = version
    baseline = before
    slower_than_earlier = _is_slower(now, earlier, margin_factor)
    # A version that began as fast as its predecessor isn't to blame for a later slowdown.
    began_later = slower_than_earlier and _is_slower(earlier, before, margin_factor) is False
    if began_later or (not slower and slower_than_earlier is not None):
        slower = slower_than_earlier
        since = 0
        baseline = earlier
    return Latency(
        slower,
        since if slower else 0,
        version if fails_more(now.calls, now.errors, before.calls, before.errors) else 0,
        quantile_ms(now.took, 0.5),
        quantile_ms(baseline.took, 0.5),
        quantile_ms(now.took, 0.95),
        now.spent,
        now.calls,
        now.errors,
    )


def _is_slower(now: CallTotals, before: CallTotals, margin_factor: float) -> bool | None:
    calls = sum(now.took.values())
    baseline_ms = quantile_ms(before.took, 0.5)
    if baseline_ms is None or calls < MIN_SAMPLES or sum(before.took.values()) < MIN_SAMPLES:
        return None
    threshold_ms = (
        baseline_ms + max(baseline_ms * (SLOWDOWN_FACTOR - 1), MIN_SLOWDOWN_MS) * margin_factor
    )
    slow_calls = sum(
        count for bucket, count in now.took.items() if bucket_midpoint_ms(bucket) > threshold_ms
    )
    # A sign test: significantly more than half of the calls exceed the threshold.
    return slow_calls > calls / 2 + SLOW_Z_SCORE * sqrt(calls) / 2
