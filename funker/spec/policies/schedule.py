"""Parses cron schedules and computes their ticks, the Unix times of their runs. Pure.

*/5 * * * *                     minute, hour, day, month, weekday; a sixth field first is seconds
@daily                          or @hourly, @weekly, @monthly, @yearly
@every 30s                      whole seconds, aligned to the Unix epoch: at :00 and :30
cron(0 12 * * ? *)              as in Amazon EventBridge: the year last, and Sunday is 1
rate(5 minutes)                 the same as `@every 5m`; or hours, or days
at(2030-01-31T08:00:00)         once
CRON_TZ=Europe/Berlin 0 8 * * * the time zone for this and the following entries; default UTC
0 8 * * *; 0 20 * * *           several entries in one schedule
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from funker.spec.parse.values import SpecError, parse_duration
from funker.spec.policies.aws_cron import AwsCron, AwsCronError

_MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
#: Margin around a daylight saving time (DST) change, within which a local time may occur twice.
_DST_MARGIN_S = 2 * 3600
#: Matches a schedule's time zone prefix, such as `CRON_TZ=Europe/Berlin `.
_ZONE = re.compile(r"(?:CRON_)?TZ=(\S+)\s+")
#: Matches the beginning of an expression of Amazon EventBridge.
_AWS_FORM = re.compile(r"(cron|rate|at)\s*\(", re.IGNORECASE)
_RATE = re.compile(r"([0-9]{1,9})\s+(minute|hour|day)s?", re.IGNORECASE)
_RATE_UNITS_S = {"minute": 60, "hour": 3600, "day": 86400}
#: The Unix time of 2170. Days of any kind recur within 29 years, and AWS's years end with 2199.
_DISTANT_FUTURE = datetime(2170, 1, 1, tzinfo=UTC).timestamp()
#: The fields of a Unix cron expression with seconds.
_FIELD_NAMES = ("second", "minute", "hour", "day", "month", "weekday")


class Schedule:
    """The ticks of a schedule. Raises `SpecError` if the text is invalid.

    At a DST change, a daily run whose local time is skipped happens right after the change, and one
    whose local time occurs twice happens once.
    """

    def __init__(self, text: str) -> None:
        self._parts = [_parse_entry(entry, zone) for entry, zone in zoned_entries(text)]
        if not self._parts:
            raise SpecError("schedule", "it is empty", hint=_HINT)
        if self.after(0) is None:
            raise SpecError("schedule", f'"{text}" never runs')

    def after(self, moment: float) -> int | None:
        """Return the first tick after the Unix time `moment`, or None."""
        return min((tick for entry in self._parts if (tick := entry.after(moment))), default=None)

    def latest(self, moment: float) -> int | None:
        """Return the last tick at or before the Unix time `moment`, or None."""
        return max((tick for entry in self._parts if (tick := entry.latest(moment))), default=None)

    def upcoming(self, moment: float, count: int) -> list[int]:
        """Return the next `count` ticks after the Unix time `moment`, or fewer if they end."""
        ticks: list[int] = []
        while len(ticks) < count and (tick := self.after(ticks[-1] if ticks else moment)):
            ticks.append(tick)
        return ticks

    @property
    def has_end(self) -> bool:
        """Whether the ticks end, as those of `at(…)` and of `cron(…)` with years do."""
        return self.after(_DISTANT_FUTURE) is None

    def has_only_intervals_over(self, seconds: float) -> bool:
        """Whether every entry is an `@every` or `rate(…)` that is longer than `seconds`."""
        return all(isinstance(entry, _Every) and entry.seconds > seconds for entry in self._parts)


def require_unambiguous(text: str) -> None:
    """Raise `SpecError` for a new schedule that probably doesn't run when its author expects."""
    if problems := schedule_warnings(text):
        raise SpecError("schedule", problems[0])


def schedule_warnings(text: str) -> list[str]:
    """Return a warning for each entry with a `?` outside the day fields.

    Such an entry is most likely AWS's, whose fields are in other positions. An empty or invalid
    schedule has no warnings.
    """
    try:
        Schedule(text)
    except SpecError:
        return []
    warnings = []
    for entry, _ in zoned_entries(text):
        if _AWS_FORM.match(entry) or "?" not in entry:
            continue
        fields = entry.split()
        misplaced = [
            name
            for name, field in zip(_FIELD_NAMES[-len(fields) :], fields, strict=True)
            if "?" in field and name not in ("day", "weekday")
        ]
        if not misplaced:
            continue
        unix_form = entry.replace("?", "*")
        meaning = CronSim(unix_form, datetime.fromtimestamp(0, UTC)).explain()
        order = "with seconds first and " if len(fields) == len(_FIELD_NAMES) else "with "
        aws_form = _as_aws_cron(entry)
        advice = f"For AWS's meaning, write `{aws_form}`. " if aws_form else ""
        warnings.append(
            f'the schedule "{entry}" is read {order}`?` as every {misplaced[0]}, so it runs '
            f"{meaning[0].lower()}{meaning[1:]}. {advice}To keep these times, write `{unix_form}`"
        )
    return warnings


def join_schedules(texts: Iterable[str]) -> str:
    """Return one schedule with the ticks of all. An empty text discards the ones before it.

    A time zone applies only to the text that names it.
    """
    joined = ""
    for text in texts:
        if not (joined and text):
            joined = text
        elif _ZONE.search(joined) and not _ZONE.match(text.lstrip()):
            joined += f"; CRON_TZ=UTC {text.lstrip()}"
        else:
            joined += f"; {text}"
    return joined


def zoned_entries(text: str, *, field: str = "schedule") -> Iterator[tuple[str, tzinfo]]:
    """Yield each entry without its time zone prefix, and the zone that applies to it."""
    zone: tzinfo = UTC
    for entry in filter(None, map(str.strip, text.split(";"))):
        if zone_match := _ZONE.match(entry):
            zone = _zone(zone_match[1], field)
            entry = entry[zone_match.end() :]
        yield entry, zone


def _parse_entry(entry: str, zone: tzinfo) -> _Cron | _AwsCron | _Every | _Once:
    if entry.startswith("@every"):
        return _parse_every(entry)
    if not (form := _AWS_FORM.match(entry)):
        return _Cron(entry, zone)
    if not entry.endswith(")"):
        hint = "Separate several schedules with `;`."
        raise SpecError("schedule", f'"{entry}" doesn\'t end with `)`', hint=hint)
    argument = entry[form.end() : -1].strip()
    match form[1].lower():
        case "rate":
            return _parse_rate(entry, argument)
        case "at":
            return _parse_at(entry, argument, zone)
    try:
        return _AwsCron(AwsCron(argument), zone)
    except AwsCronError as error:
        raise SpecError("schedule", f'"{entry}": {error}', hint=_AWS_CRON_HINT) from None


def _parse_every(entry: str) -> _Every:
    seconds = parse_duration(entry.removeprefix("@every"), field="schedule")
    if seconds < 1 or seconds % 1:
        raise SpecError("schedule", f'"{entry}" isn\'t a whole number of seconds')
    return _Every(int(seconds))


def _parse_rate(entry: str, argument: str) -> _Every:
    rate = _RATE.fullmatch(argument)
    if not rate or not int(rate[1]):
        problem = f'"{entry}" isn\'t a positive whole number of minutes, hours or days'
        hint = "Write it like `rate(5 minutes)`, `rate(1 day)` or `@every 30s`."
        raise SpecError("schedule", problem, hint=hint)
    return _Every(int(rate[1]) * _RATE_UNITS_S[rate[2].lower()])


def _parse_at(entry: str, argument: str, zone: tzinfo) -> _Once:
    try:
        moment = datetime.strptime(argument, "%Y-%m-%dT%H:%M:%S").replace(tzinfo=zone)
    except ValueError:
        moment = None
    if moment is None or not 1970 <= moment.year <= 2199:
        hint = "Write it like `at(2030-01-31T08:00:00)`, after `CRON_TZ=ZONE` if it isn't in UTC."
        raise SpecError("schedule", f'"{entry}" isn\'t a time from 1970 to 2199', hint=hint)
    return _Once(int(moment.timestamp()))


def _as_aws_cron(entry: str) -> str | None:
    """Return the `cron(…)` form of bare fields, or None if AWS wouldn't accept them."""
    fields = entry.split()
    if len(fields) == 7 and fields[0] == "0":  # Quartz has both seconds and years
        del fields[0]
    elif len(fields) == 5:
        fields.append("*")
    try:
        AwsCron(" ".join(fields))
    except AwsCronError:
        return None
    return f"cron({' '.join(fields)})"


class _Every:
    def __init__(self, seconds: int) -> None:
        self.seconds = seconds

    def after(self, moment: float) -> int | None:
        return (math.floor(moment) // self.seconds + 1) * self.seconds

    def latest(self, moment: float) -> int | None:
        return math.floor(moment) // self.seconds * self.seconds


class _Once:
    def __init__(self, tick: int) -> None:
        self._tick = tick

    def after(self, moment: float) -> int | None:
        return self._tick if self._tick > moment else None

    def latest(self, moment: float) -> int | None:
        return self._tick if self._tick <= moment else None


class _AwsCron:
    """Takes the days from `AwsCron`, and the times from `_Cron`, which handles DST changes."""

    def __init__(self, fields: AwsCron, zone: tzinfo) -> None:
        self._fields = fields
        self._daily = _Cron(fields.daily, zone)
        self._zone = zone

    def after(self, moment: float) -> int | None:
        for day in self._fields.days(self._day_of(moment)):
            tick = self._daily.after(max(moment, self._start_of(day) - 1))
            if tick is not None and self._day_of(tick) == day:
                return tick
        return None

    def latest(self, moment: float) -> int | None:
        for day in self._fields.days(self._day_of(moment), reverse=True):
            tick = self._daily.latest(min(moment, self._start_of(day + timedelta(days=1)) - 1))
            if tick is not None and self._day_of(tick) == day:
                return tick
        return None

    def _day_of(self, moment: float) -> date:
        return datetime.fromtimestamp(math.floor(moment), self._zone).date()

    def _start_of(self, day: date) -> float:
        return datetime.combine(day, time(), self._zone).timestamp()


class _Cron:
    def __init__(self, text: str, zone: tzinfo) -> None:
        # Some cron libraries write `?` for any day.
        self._text = _MACROS.get(text, text).replace("?", "*")
        self._zone = zone
        try:
            self.after(0)
        except CronSimError as error:
            aws_form = _as_aws_cron(text)
            hint = f"If it is from AWS, write `{aws_form}`." if aws_form else _HINT
            raise SpecError("schedule", f'"{text}": {str(error).lower()}', hint=hint) from None

    def after(self, moment: float) -> int | None:
        ticks = self._ticks(math.floor(moment), -_DST_MARGIN_S)
        return next((tick for tick in ticks if tick > moment), None)

    def latest(self, moment: float) -> int | None:
        ticks = self._ticks(math.floor(moment) + 1, _DST_MARGIN_S)
        return next((tick for tick in ticks if tick <= moment), None)

    def _ticks(self, moment: int, margin: int) -> Iterator[int]:
        """Yield ticks from `moment` on, backwards in time if `margin` is positive.

        `CronSim` confuses the two occurrences of a repeated hour if it starts inside them. Near a
        DST change, iteration therefore begins well outside, and callers must skip the extra ticks.
        """
        before, start, after = (
            datetime.fromtimestamp(moment + seconds, self._zone) for seconds in (-margin, 0, margin)
        )
        if before.utcoffset() != after.utcoffset():
            start = datetime.fromtimestamp(moment + 2 * margin, self._zone)
        for tick in CronSim(self._text, start, reverse=margin > 0):
            yield int(tick.timestamp())


_HINT = "Write it like `*/5 * * * *`, `@daily`, `@every 30s` or AWS's `cron(0 12 * * ? *)`."
_AWS_CRON_HINT = "Write it like `cron(0 12 * * ? *)`, or as Unix cron without `cron(…)`."


def _zone(name: str, field: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except OSError, ValueError, KeyError:
        hint = "Write it like `Europe/Berlin`."
        raise SpecError(field, f'there is no time zone "{name}"', hint=hint) from None
