"""Parses the hours in which a function or an adopted service doesn't sleep. Pure.

08:00-18:00                         every day
Mon-Fri 08:00-12:00,13:00-17:00     on these days
Sat,Sun                             these whole days
Fri 22:00-02:00                     until Saturday: the days are those on which a range begins
TZ=Europe/Berlin 08:00-18:00        the time zone for this and the following entries; default UTC
Mon-Fri 08:00-18:00; Sat            several entries
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from datetime import datetime, tzinfo
from typing import NamedTuple

from funker.spec.parse.values import SpecError
from funker.spec.policies.schedule import zoned_entries

#: Hours are stored in a label, and repeated in the status.
MAX_CHARS = 512

_FIELD = "awake-hours"
_HINT = "Write it like `08:00-18:00` or `TZ=Europe/Berlin Mon-Fri 08:00-18:00; Sat 22:00-02:00`."
_DAY_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_WEEKDAYS = {name: day for day, full in enumerate(_DAY_NAMES) for name in (full, full[:3])}
_DAY_MINUTES = 24 * 60
_WEEK_MINUTES = 7 * _DAY_MINUTES
_TIME = re.compile(r"([01]?[0-9]|2[0-3]):[0-5][0-9]|24:00")


class _Period(NamedTuple):
    zone: tzinfo
    #: Minutes since Monday, 00:00.
    start: int
    minutes: int

    def contains(self, moment: float) -> bool:
        local = datetime.fromtimestamp(moment, self.zone)
        minute = local.weekday() * _DAY_MINUTES + local.hour * 60 + local.minute
        return (minute - self.start) % _WEEK_MINUTES < self.minutes


def parse_awake_hours(text: str) -> str:
    """Validate hours, and return them with single spaces. Empty for none. Raises `SpecError`."""
    if len(text) > MAX_CHARS:
        raise SpecError(_FIELD, f"it has more than {MAX_CHARS} characters", hint=_HINT)
    text = " ".join(text.split())
    if text and not _periods(text):
        raise SpecError(_FIELD, f'"{text}" has neither days nor times', hint=_HINT)
    return text


def is_within(hours: str, moment: float) -> bool:
    """Whether valid hours contain a Unix time.

    They follow the local clock. When daylight saving time begins or ends, a skipped local time
    never occurs, and a repeated one counts both times.
    """
    return any(period.contains(moment) for period in _periods(hours))


@functools.lru_cache(1024)
def _periods(text: str) -> tuple[_Period, ...]:
    return tuple(
        period
        for entry, zone in zoned_entries(text, field=_FIELD)
        for period in _parse_entry(entry, zone)
    )


def _parse_entry(entry: str, zone: tzinfo) -> Iterator[_Period]:
    if "=" in entry:
        raise SpecError(
            _FIELD, f'"{entry}" doesn\'t have days or times after `TZ=ZONE`', hint=_HINT
        )
    words = re.sub(r" ?([-,]) ?", r"\1", entry).split()
    days = "mon-sun" if words[0][0].isdigit() else words.pop(0)
    times = words.pop(0) if words else "00:00-24:00"
    if words:
        raise SpecError(_FIELD, f'"{entry}" has "{words[0]}" after its times', hint=_HINT)
    ranges = [*map(_parse_times, times.split(","))]
    for day in {day for part in days.split(",") for day in _parse_days(part)}:
        for start, minutes in ranges:
            yield _Period(zone, day * _DAY_MINUTES + start, minutes)


def _parse_days(text: str) -> list[int]:
    """Return the weekdays of `Mon` or `Fri-Mon`. Monday is 0."""
    names = text.lower().split("-")
    if len(names) > 2 or not all(name in _WEEKDAYS for name in names):
        raise SpecError(_FIELD, f'"{text}" isn\'t a weekday or a range of weekdays', hint=_HINT)
    first = _WEEKDAYS[names[0]]
    count = (_WEEKDAYS[names[-1]] - first) % 7 + 1
    return [(first + offset) % 7 for offset in range(count)]


def _parse_times(text: str) -> tuple[int, int]:
    """Return the start of `22:00-02:00` in minutes since midnight, and its length in minutes."""
    times = text.split("-")
    if len(times) != 2 or times[0] == "24:00" or not all(map(_TIME.fullmatch, times)):
        raise SpecError(_FIELD, f'"{text}" isn\'t a range of times', hint=_HINT)
    start, end = (int(time[:-3]) * 60 + int(time[-2:]) for time in times)
    if start == end:
        hint = "Write a whole day as `00:00-24:00`."
        raise SpecError(_FIELD, f'"{text}" ends when it begins', hint=hint)
    return start, end - start if start < end else end + _DAY_MINUTES - start
