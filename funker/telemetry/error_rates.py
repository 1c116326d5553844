"""Decides whether an error rate is significant, for statuses, canaries and rollbacks. Pure."""

from __future__ import annotations

from math import sqrt

#: Minimum number of calls for a comparison.
MIN_SAMPLES = 20
#: Significance level: a run of successes less likely than this means that the failures have ended.
SIGNIFICANCE_LEVEL = 0.001
#: Standard deviations required to report a function as failing.
FAILING_Z_SCORE = 3.5
#: Minimum number of errors to report a function as failing.
MIN_ERRORS = 3
#: The error rate above which a function counts as failing.
MAX_ERROR_RATE = 0.01


def is_failing(errors: int, calls: int, baseline_rate: float = 0.0) -> bool:
    """Whether the error rate is significantly above both `baseline_rate` and `MAX_ERROR_RATE`."""
    return errors >= MIN_ERRORS and _lowest_rate(errors, calls) > max(MAX_ERROR_RATE, baseline_rate)


def has_higher_rate(calls: int, errors: int, other_calls: int, other_errors: int) -> bool:
    """Whether an error rate is significantly above another, allowing for chance in both."""
    if calls < MIN_SAMPLES or not other_calls:
        return False
    return is_failing(errors, calls, 1 - _lowest_rate(other_calls - other_errors, other_calls))


def _lowest_rate(count: int, calls: int) -> float:
    """Return the lower bound of the Wilson score interval."""
    rate = count / calls
    z2 = FAILING_Z_SCORE**2 / calls
    spread = FAILING_Z_SCORE * sqrt(rate * (1 - rate) / calls + z2 / calls / 4)
    return (rate + z2 / 2 - spread) / (1 + z2)


def fails_more(calls: int, errors: int, calls_before: int, errors_before: int) -> bool:
    """Whether a version's error rate is significantly more than twice that of its predecessor."""
    if calls_before < MIN_SAMPLES:
        return False
    return is_failing(errors, calls, 2 * errors_before / calls_before)


def has_recovered(errors: int, calls: int, good: int) -> bool:
    """Whether a function has stopped failing, given that its last `good` calls all succeeded."""
    return good >= MIN_SAMPLES and (1 - errors / calls) ** good < SIGNIFICANCE_LEVEL
