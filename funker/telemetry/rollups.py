"""The ended calls of a function in one minute, and how durations are counted. Pure.

Durations are counted by their first three binary digits: place 12 stands for 16 to 19 ms. So a
median may be off by an eighth.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Self

#: Places for durations. The last place stands for a day and longer.
PLACES = 104
MINUTE_S = 60
#: Whole minutes that count as recent, beside the present one.
RECENT_MIN = 5
#: In `CallMinute.others`: the time in which a sleeping function started. No function has this name.
START = "+start"


class CallMinute(NamedTuple):
    """The calls of one version that ended in one minute."""

    function: str
    #: The number of the version, as in `funker versions`. 0: unknown.
    version: int
    #: The beginning of the minute, in seconds since 1970; or of the function, if that came later.
    at: int
    calls: int
    errors: int
    #: Milliseconds of all these calls: waiting for a replica, and with a replica.
    queue_ms: int
    run_ms: int
    #: How many calls with an answer took how long, by place. Errors come fast, and would make the
    #: function look faster.
    took: Mapping[int, int]
    #: Milliseconds in calls of other functions, by name, and the part of `queue_ms` for `START`.
    others: Mapping[str, int]

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Self:
        took = {int(place): number for place, number in values["took"].items()}
        return cls(**{**{name: values[name] for name in cls._fields}, "took": took})


def place_of(took_ms: int) -> int:
    digits = took_ms.bit_length() - 3
    place = took_ms if digits <= 0 else (digits << 2) + (took_ms >> digits)
    return place if place < PLACES else PLACES - 1


def milliseconds(place: int) -> float:
    """Return the middle of the durations that are counted at this place."""
    digits = (place >> 2) - 1
    if digits <= 0:
        return float(place)
    return ((4 + (place & 3)) * 2 + 1) * (1 << digits) / 2


def quantile_ms(took: Mapping[int, int], share: float) -> float | None:
    """Return the milliseconds within which this share of the calls ended. None: no calls."""
    left = share * sum(took.values())
    for place in sorted(took):
        left -= took[place]
        if left <= 0:
            return milliseconds(place)
    return None
