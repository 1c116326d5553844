"""Parses schedules and computes their ticks, the moments of their runs. Pure.

*/5 * * * *                     minute, hour, day, month, day of the week; with seconds first, six
@daily                          or @hourly, @weekly, @monthly, @yearly
@every 30s                      whole seconds, counted from 1970: at :00 and :30
CRON_TZ=Europe/Berlin 0 8 * * * a time zone, also for the schedules after it; else UTC
0 8 * * *; 0 20 * * *           several in one
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from funker.spec.parse.values import SpecError, parse_duration

_NAMED = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
#: Seconds around a change of clocks in which the same time of day may come twice.
_CHANGE_S = 2 * 3600
_ZONE = re.compile(r"(?:CRON_)?TZ=(\S+)\s+")


class Schedule:
    """The ticks of a schedule. Raises `SpecError` for invalid texts.

    When the clocks change, a daily run with a skipped time comes right after, and a run with a
    repeated time comes once.
    """

    def __init__(self, text: str) -> None:
        self._parts: list[_Cron | _Every] = []
        zone: tzinfo = UTC
        for part in filter(None, map(str.strip, text.split(";"))):
            if found := _ZONE.match(part):
                zone = _zone(found[1])
                part = part[found.end() :]
            if part.startswith("@every"):
                self._parts.append(_Every(part))
            else:
                self._parts.append(_Cron(part, zone))
        if not self._parts:
            raise SpecError("schedule", "it is empty", hint=_HINT)
        if self.after(0) is None:
            raise SpecError("schedule", f'"{text}" never runs')

    def after(self, moment: float) -> int | None:
        """Return the first tick after this moment, or None."""
        return min((tick for part in self._parts if (tick := part.after(moment))), default=None)

    def latest(self, moment: float) -> int | None:
        """Return the last tick up to this moment, or None."""
        return max((tick for part in self._parts if (tick := part.latest(moment))), default=None)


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
        self._text, self._zone = _NAMED.get(text, text).replace("?", "*"), zone
        try:
            self.after(0)
        except CronSimError as error:
            raise SpecError("schedule", f'"{text}": {str(error).lower()}', hint=_HINT) from None

    def after(self, moment: float) -> int | None:
        ticks = self._ticks(math.floor(moment), -_CHANGE_S)
        return next((tick for tick in ticks if tick > moment), None)

    def latest(self, moment: float) -> int | None:
        ticks = self._ticks(math.floor(moment) + 1, _CHANGE_S)
        return next((tick for tick in ticks if tick <= moment), None)

    def _ticks(self, moment: int, margin: int) -> Iterator[int]:
        """Yield ticks from this moment on, or somewhat earlier. A positive margin goes backwards.

        `CronSim` confuses the two equal hours of a clock change when starting within them, so start
        well outside.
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
