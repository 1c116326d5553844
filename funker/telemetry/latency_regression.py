"""Whether a function has become slower, and where its time goes. Pure.

- A version is compared with the version before it, or else with its own past. Half an hour after a
  bad deploy, being slow would be usual.
- Errors come fast, so only answered calls count when times are compared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from math import sqrt
from typing import NamedTuple, Self

from funker.telemetry.rollups import START, CallMinute, milliseconds, quantile_ms

#: Fewest calls for a comparison.
FEWEST = 20
#: A function is slow if half of its calls surely take so many times as long, and so many ms more.
TIMES, MORE_MS = 1.6, 10
#: A slow function stays slow down to this share of the difference: a quiet hour is no recovery.
STAYS = 0.5
#: A chance that is none.
NEVER = 0.001
#: Standard deviations that chance alone would need, to call a function slower or failing.
SURE, VERY_SURE = 2.0, 3.5
#: Fewest errors, and the share of errors from which a function counts as failing.
ERRORS, FAILING = 3, 0.01
#: Share of the time in another function from which this function is the cause.
BLAME = 0.6
#: Parts of a function's time, beside the names of other functions. No function has these names.
OWN, QUEUE = "", "+queue"


class Counts(NamedTuple):
    """The calls of some minutes together."""

    calls: int = 0
    errors: int = 0
    #: Answered calls by their duration, as in `CallMinute`.
    took: Mapping[int, int] = {}
    #: Milliseconds by part: `OWN`, `QUEUE`, `START`, and the names of other functions.
    spent: Mapping[str, int] = {}

    @classmethod
    def of(cls, minutes: Iterable[CallMinute]) -> Self:
        calls = 0
        errors = 0
        took: Counter[int] = Counter()
        spent: Counter[str] = Counter()
        for minute in minutes:
            calls = calls + minute.calls
            errors = errors + minute.errors
            took.update(minute.took)
            start_ms = minute.others.get(START, 0)
            spent[QUEUE] += minute.queue_ms - start_ms
            spent[OWN] += max(0, minute.run_ms + start_ms - sum(minute.others.values()))
            spent.update(minute.others)
        return cls(calls, errors, dict(took), dict(spent))


class Pace(NamedTuple):
    """How fast a function has answered in the last minutes, compared with before."""

    #: Whether it has become slower. None: there are too few calls to tell.
    is_slower: bool | None = None
    #: The version with which it became slower. 0: it is the same version.
    slower_since: int = 0
    #: The version with which it began to fail. 0: unknown, or the same version.
    failing_since: int = 0
    #: Milliseconds in which half of the calls were answered, now and before.
    median_ms: float | None = None
    was_ms: float | None = None
    #: Milliseconds in which 95 % were answered.
    p95_ms: float | None = None
    #: As in `Counts`.
    spent: Mapping[str, int] = {}
    calls: int = 0
    errors: int = 0
    #: A slow version whose calls are still among the recent ones, and when the next one came.
    slow_version: int = 0
    mended_at: float = 0.0

    @property
    def main_part(self) -> str:
        """The part that takes most of the time. Empty also if there is no such part."""
        part = max(self.spent, key=self.spent.__getitem__, default=OWN)
        return part if self.spent.get(part, 0) >= BLAME * sum(self.spent.values()) else OWN


UNKNOWN = Pace()


def pace(
    now: Counts, before: Counts, earlier: Counts, *, version: int, last: Pace = UNKNOWN
) -> Pace:
    """Compare calls with those `before` a version, and with `earlier` calls of the same version.

    `last`: the result of the last comparison of this version.
    """
    share = STAYS if last.is_slower else 1.0
    slower = _is_slower(now, before, share)
    since = version
    was = before
    if not slower and (own := _is_slower(now, earlier, share)) is not None:
        slower = own
        since = 0
        was = earlier
    return Pace(
        slower,
        since if slower else 0,
        version if fails_more(now.calls, now.errors, before.calls, before.errors) else 0,
        quantile_ms(now.took, 0.5),
        quantile_ms(was.took, 0.5),
        quantile_ms(now.took, 0.95),
        now.spent,
        now.calls,
        now.errors,
    )


def is_failing(errors: int, calls: int, usual: float = 0.0) -> bool:
    """Whether more calls fail than `usual` and than `FAILING`, beyond chance."""
    if errors < ERRORS:
        return False
    # The lower end of Wilson's interval.
    share, z2 = errors / calls, VERY_SURE**2 / calls
    spread = VERY_SURE * sqrt(share * (1 - share) / calls + z2 / calls / 4)
    return (share + z2 / 2 - spread) / (1 + z2) > max(FAILING, usual)


def fails_more(calls: int, errors: int, calls_before: int, errors_before: int) -> bool:
    """Whether a version fails more than twice as often as the version before, beyond chance."""
    if calls_before < FEWEST:
        return False
    return is_failing(errors, calls, 2 * errors_before / calls_before)


def is_over(errors: int, calls: int, good: int) -> bool:
    """Whether a function has stopped failing, since its last `good` calls all went well."""
    return good >= FEWEST and (1 - errors / calls) ** good < NEVER


def _is_slower(now: Counts, before: Counts, share: float) -> bool | None:
    calls = sum(now.took.values())
    usual = quantile_ms(before.took, 0.5)
    if usual is None or calls < FEWEST or sum(before.took.values()) < FEWEST:
        return None
    limit = usual + max(usual * (TIMES - 1), MORE_MS) * share
    slow = sum(number for place, number in now.took.items() if milliseconds(place) > limit)
    return slow > calls / 2 + SURE * sqrt(calls) / 2
