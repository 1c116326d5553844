"""Parses the fields of an Amazon EventBridge `cron(…)` expression, and finds its days. Pure.

The six fields are minute, hour, day of the month, month, day of the week and year. Unlike in Unix
cron, the days of the week are 1-7 from Sunday, and a range may wrap around, as in `FRI-MON`.
"""

from __future__ import annotations

import calendar
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import date

#: Takes a date and the number of days in its month, and returns whether the schedule runs then.
_DayRule = Callable[[date, int], bool]

_RANGE = re.compile(r"(?:\*|(?P<first>\w+)(?:-(?P<last>\w+))?)(?:/(?P<step>[0-9]{1,4}))?")


class AwsCronError(ValueError):
    """The fields are invalid. The message names the field."""


@dataclass(frozen=True, slots=True)
class _Field:
    name: str
    low: int
    high: int
    #: Names for the values from `low` on.
    names: tuple[str, ...] = ()
    can_wrap: bool = True

    def values(self, text: str) -> list[int]:
        """Return the sorted values of a list of values, ranges and steps."""
        return sorted({value for item in text.split(",") for value in self._range(item)})

    def value(self, text: str) -> int:
        if text in self.names:
            return self.low + self.names.index(text)
        if re.fullmatch("[0-9]{1,4}", text) and self.low <= int(text) <= self.high:
            return int(text)
        raise self._error(text)

    def _range(self, text: str) -> list[int]:
        match = _RANGE.fullmatch(text)
        if not match or not (step := int(match["step"] or 1)):
            raise self._error(text)
        first = self.value(match["first"]) if match["first"] else self.low
        if match["last"]:
            last = self.value(match["last"])
        else:
            last = first if match["first"] and not match["step"] else self.high
        if first <= last:
            return [*range(first, last + 1, step)]
        if not self.can_wrap:
            raise AwsCronError(f'the {self.name} range "{text}" ends before it begins')
        return [*range(first, self.high + 1), *range(self.low, last + 1)][::step]

    def _error(self, text: str) -> AwsCronError:
        names = f" or {self.names[0]}-{self.names[-1]}" if self.names else ""
        return AwsCronError(f'bad {self.name} "{text}" (values are {self.low}-{self.high}{names})')


_MINUTE = _Field("minute", 0, 59)
_HOUR = _Field("hour", 0, 23)
_DAY = _Field("day-of-month", 1, 31)
_MONTH_NAMES = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_MONTH = _Field("month", 1, 12, _MONTH_NAMES)
_WEEKDAY = _Field("day-of-week", 1, 7, ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"))
_YEAR = _Field("year", 1970, 2199, can_wrap=False)


class AwsCron:
    """The fields between the parentheses of `cron(…)`. Raises `AwsCronError`."""

    def __init__(self, text: str) -> None:
        fields = text.upper().split()
        if len(fields) != 6:
            raise AwsCronError(f"it needs six fields, with the year last, and has {len(fields)}")
        minute, hour, day, month, weekday, year = fields
        #: A Unix cron expression for the same times on every day.
        self.daily = f"{_unix_field(_MINUTE, minute)} {_unix_field(_HOUR, hour)} * * *"
        if (day == "?") == (weekday == "?"):
            raise AwsCronError("exactly one of day-of-month and day-of-week must be `?`")
        if weekday == "?":
            self._rules = [_day_rule(item) for item in set(day.split(","))]
        elif "#" in weekday and "," in weekday:
            raise AwsCronError("a day-of-week with `#` can't be part of a list")
        else:
            self._rules = [_weekday_rule(item) for item in set(weekday.split(","))]
        self._months = _MONTH.values(month)
        self._years = _YEAR.values(year)

    def days(self, start: date, *, reverse: bool = False) -> Iterator[date]:
        """Yield the days with runs from `start` on, which is included."""
        step = -1 if reverse else 1
        for year in self._years[::step]:
            if (year - start.year) * step < 0:
                continue
            for month in self._months[::step]:
                if year == start.year and (month - start.month) * step < 0:
                    continue
                _, length = calendar.monthrange(year, month)
                for number in range(1, length + 1)[::step]:
                    day = date(year, month, number)
                    is_reached = day <= start if reverse else day >= start
                    if is_reached and any(rule(day, length) for rule in self._rules):
                        yield day


def _unix_field(field: _Field, text: str) -> str:
    values = field.values(text)
    # In Unix cron, a leading `*` makes runs continue through an hour that the clock repeats.
    if len(values) == field.high - field.low + 1:
        return "*"
    return text if text.startswith("*") else ",".join(map(str, values))


def _day_rule(text: str) -> _DayRule:
    if match := re.fullmatch("L(?:-([0-9]{1,2}))?", text):
        days_before_last = int(match[1] or 0)
        return lambda day, length: day.day == length - days_before_last
    if text == "LW":
        return lambda day, length: day.day == _nearest_weekday(day.replace(day=length), length)
    if match := re.fullmatch("([0-9]+)W", text):
        target = _DAY.value(match[1])
        return lambda day, length: (
            target <= length and day.day == _nearest_weekday(day.replace(day=target), length)
        )
    numbers = _DAY.values(text)
    return lambda day, _: day.day in numbers


def _nearest_weekday(day: date, length: int) -> int:
    """Return the number of the nearest day from Monday to Friday within the same month."""
    if day.weekday() == calendar.SATURDAY:
        return day.day - 1 if day.day > 1 else day.day + 2
    if day.weekday() == calendar.SUNDAY:
        return day.day + 1 if day.day < length else day.day - 2
    return day.day


def _weekday_rule(text: str) -> _DayRule:
    if match := re.fullmatch(r"(\w+)#([1-5])", text):
        weekday, week = _WEEKDAY.value(match[1]), int(match[2])
        return lambda day, _: _weekday_of(day) == weekday and (day.day + 6) // 7 == week
    if match := re.fullmatch(r"(\w+)L", text):
        weekday = _WEEKDAY.value(match[1])
        return lambda day, length: _weekday_of(day) == weekday and day.day + 7 > length
    weekdays = _WEEKDAY.values("SAT" if text == "L" else text)  # `L` is the last day of the week
    return lambda day, _: _weekday_of(day) in weekdays


def _weekday_of(day: date) -> int:
    return day.isoweekday() % 7 + 1
