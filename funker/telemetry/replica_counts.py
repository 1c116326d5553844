"""The history of a function's desired replica count. Pure.

Only changes are recorded, so a function with a constant count needs no storage.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class ReplicaChange(NamedTuple):
    """A change of the desired replica count. The field names are stored and sent."""

    function: str
    #: Unix time in seconds.
    at: float
    before: int
    after: int


def peak_counts(changes: Sequence[ReplicaChange], current: int, starts: range) -> list[int]:
    """Return the highest count in each interval. `starts` has the intervals' start times.

    `changes` are all changes since the first interval began, oldest first. `current` is the count
    now.
    """
    count = changes[0].before if changes else current
    peaks = []
    index = 0
    for start in starts:
        peak = count
        while index < len(changes) and changes[index].at < start + starts.step:
            count = changes[index].after
            peak = max(peak, count)
            index += 1
        peaks.append(peak)
    return peaks
