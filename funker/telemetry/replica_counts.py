"""A function's replica counts, and the history of its desired count. Pure.

Only changes are recorded, so a function with a constant count needs no storage.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from funker.protocol.status import FunctionStatus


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


def replica_states(status: FunctionStatus) -> dict[str, int]:
    """Return the number of replicas in each state. `leaving` means draining.

    The router doesn't see the tasks of an adopted service that gets no requests through the
    gateway. Those are `running` or `starting`.
    """
    if status.adopted and not status.http:
        running = status.running or 0
        return {"running": running, "starting": max(0, (status.wanted or 0) - running)}
    return {
        "free": status.free,
        "busy": status.busy,
        "leaving": status.leaving,
        "starting": status.starting,
    }
