"""Parses cron schedules and computes their ticks, the Unix times of their runs. Pure.

*/5 * * * *                     minute, hour, day, month, weekday; a sixth field first is seconds
@daily                          or @hourly, @weekly, @monthly, @yearly
@every 30s                      whole seconds, aligned to the Unix epoch: at :00 and :30
CRON_TZ=Europe/Berlin 0 8 * * * the time zone for this and the following entries; default UTC
0 8 * * *; 0 20 * * *           several entries in one schedule
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from funker.spec.parse.values import SpecError, parse_duration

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


class Schedule:
    """The ticks of a schedule. Raises `SpecError` if the text is invalid.

    At a DST change, a daily run whose local time is skipped happens right after the change, and one
    whose local time occurs twice happens once.
    """

    def __init__(self, text: str) -> None:
        self._parts: list[_Cron | _Every] = []
        zone: tzinfo = UTC
        for entry in filter(None, map(str.strip, text.split(";"))):
            if zone_match := _ZONE.match(entry):
                zone = _zone(zone_match[1])
                entry = entry[zone_match.end() :]
            if entry.startswith("@every"):
                self._parts.append(_Every(entry))
            else:
                self._parts.append(_Cron(entry, zone))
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


class _Every:
    def __init__(self, text: str) -> None:
        seconds = parse_duration(text.removeprefix("@every"), field="schedule")
        if seconds < 1 or seconds % 1:
            raise SpecError("schedule", f'"{text}" isn\'t a whole number of seconds')
        self._seconds = int(seconds)

    def after(self, moment: float) -> int | None:
        return (math.floor(moment) // self._seconds + 1) * self._seconds

    def latest(self, moment: float) -> int | None:
        return math.floor(moment) // self._seconds * self._seconds


class _Cron:
    def __init__(self, text: str, zone: tzinfo) -> None:
        # Some cron libraries write `?` for any day.
        self._text = _MACROS.get(text, text).replace("?", "*")
        self._zone = zone
        try:
            self.after(0)
        except CronSimError as error:
            raise SpecError("schedule", f'"{text}": {str(error).lower()}', hint=_HINT) from None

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


_HINT = "Write it like `*/5 * * * *`, `@daily` or `@every 30s`."


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (OSError, ValueError, KeyError):
        hint = "Write it like `Europe/Berlin`."
        raise SpecError("schedule", f'there is no time zone "{name}"', hint=hint) from None
