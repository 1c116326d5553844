"""Decides whether the timeouts of steps fit into the rest of a call. Pure.

node/step_timeouts.mjs has the same rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

#: Time to store a step's outcome before the call ends. A new call also has to gain this much, or
#: each quick step whose timeout is as long as the function's would get a call of its own.
MARGIN_S = 1.0
#: The margin of a short call is this part of its timeout.
MARGIN_FRACTION = 0.05

_DURATION_PART = re.compile(r"(\d*\.?\d+)([a-zµ]*)")
_SECONDS_PER_UNIT = {"d": 86400, "h": 3600, "m": 60, "s": 1, "": 1, "ms": 0.001}


def need_new_call(
    timeouts: Iterable[object], *, call_timeout_s: float, left_s: float, gain_s: float
) -> bool:
    """Return whether steps with these `timeout` options should begin in a new call.

    `gain_s` is the time since the call began its first step. A new call would repeat the rest.
    """
    margin_s = min(MARGIN_S, call_timeout_s * MARGIN_FRACTION)
    limits_s = (_seconds(timeout) for timeout in timeouts if timeout is not None)
    return gain_s > margin_s and any(limit_s + margin_s > left_s for limit_s in limits_s)


def _seconds(duration: object) -> float:
    """Convert a duration, to the millisecond. The job service refuses invalid ones."""
    if isinstance(duration, float):
        return duration
    parts = _DURATION_PART.findall(str(duration))
    return sum(float(number) * _SECONDS_PER_UNIT.get(unit, 0) for number, unit in parts)
