"""Measures a cold start, compared with the time that the swarm takes to start a first replica.

The floor is a service with the same image and settings: the time from the request for one replica
until its container starts. The call takes longer, because the controller must detect the demand
before it makes the same request, and the replica then loads Python, ZeroMQ and the handler. Each
measurement uses a new service, and calls alternate with plain starts. The caller connects to the
router beforehand.
"""

from __future__ import annotations

import time

from benchmarks.report import Report, at_least, at_most_times, main, percentile
from benchmarks.rig import Rig
from benchmarks.rig.events import until
from funker.spec import ScalePolicy

TURNS = 9
#: Target for the first call, as a ratio to the floor.
MAX_RATIO = 1.3
POLICY = ScalePolicy(min=0, max=4)


def measure(report: Report, *, turns: int) -> None:
    calls = []
    starts = []
    with Rig(controlled=True) as rig:
        rig.function("warm", replicas=1, router=rig.controller)
        until(lambda: rig.status("warm").free == 1, "a warm replica")
        for turn in range(turns + 1):
            calls.append(first_call(rig, f"add-{turn}"))
            starts.append(plain_start(rig, f"idle-{turn}"))

    # The first turn fills the engine's caches.
    calls, starts = calls[1:], starts[1:]
    succeeded = [call for call in calls if call is not None]
    report.add("successful first calls", len(succeeded), "calls", target=at_least(turns, "all"))
    floor = percentile(starts, 50)
    report.add(
        "first call of a function without replicas, median",
        percentile(succeeded, 50),
        "ms",
        floor=floor,
        floor_is="the swarm's own start of a first replica, median",
        target=at_most_times(MAX_RATIO, floor),
    )
    report.add(
        "first call, slowest", max(succeeded), "ms", floor=max(starts), floor_is="slowest start"
    )


def first_call(rig: Rig, name: str) -> float | None:
    """Return the milliseconds of the call, or None without the correct result."""
    rig.function(name, replicas=0, router=rig.controller, scale=POLICY)
    until(lambda: rig.status(name).wanted is not None, f"the controller's knowledge of {name}")
    took: float | None = rig.run(
        "first.py", rig.full_name("warm"), rig.full_name(name), router=rig.controller
    )
    rig.remove(name)
    return took


def plain_start(rig: Rig, name: str) -> float:
    """Return the milliseconds from the request for one replica to the start of its container."""
    rig.one_shot(name, ["sleep", "infinity"], router=rig.controller)
    began = time.time()
    rig.scale(name, 1)
    until(lambda: bool(rig.events.starts(name)), f"the start of {name}")
    rig.remove(name)
    return (rig.events.starts(name)[0] - began) * 1000


if __name__ == "__main__":
    main("cold", measure, turns=TURNS)
