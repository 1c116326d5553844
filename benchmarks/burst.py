"""Measures the time to finish a burst of 60 concurrent calls to a function with two warm replicas.

Each call consumes a container, so the engine's container start rate is the limit. The floor is the
time for 60 starts at this rate, measured in the same run, before and after the bursts. Each burst
calls a new function, so that the autoscaler has no history to learn from.
"""

from __future__ import annotations

from statistics import mean

from benchmarks.report import Report, at_least, at_most, main, percentile
from benchmarks.rig import Rig, floors
from benchmarks.rig.events import until
from benchmarks.rig.floors import SLEEP, WHAT
from benchmarks.rig.load import offer
from funker.spec import ScalePolicy

CALLS = 60
WARM = 2
BURSTS = 3
#: Seconds until a burst gives up, and seconds of each measurement of the floor.
PATIENCE_S, FLOOR_S = 180.0, 30.0
#: Replicas for measuring the floor: more than the engine can start at once.
REPLICAS = 8
#: The target, as a multiple of the floor.
SHARE = 1.35


def measure(report: Report, *, bursts: int, calls: int) -> None:
    times = []
    right = 0
    with Rig(controlled=True) as rig:
        floors.create(rig, router=rig.controller)
        paces = [floors.starts_per_second(rig, SLEEP, replicas=REPLICAS, seconds=FLOOR_S)]
        for number in range(1, bursts + 1):
            took, answers = burst(rig, f"add-{number}", calls)
            times.append(took)
            right += answers
        paces.append(floors.starts_per_second(rig, SLEEP, replicas=REPLICAS, seconds=FLOOR_S))

    where = f"{calls} calls at once on {WARM} warm replicas"
    report.add(
        f"{where}, {bursts} times, right answers",
        right,
        "calls",
        target=at_least(bursts * calls, "all of them"),
    )
    floor = calls / mean(paces)
    report.add(
        f"{where}, until the last answer, median",
        percentile(times, 50),
        "s",
        floor=floor,
        floor_is=f"{calls} {WHAT[SLEEP]}, at their pace",
        target=at_most(SHARE * floor, f"{SHARE} of the floor"),
    )
    report.add("the slowest of them", max(times), "s", floor=floor, floor_is="as above")
    before, after = paces
    name = f"{WHAT[SLEEP]}, after the bursts"
    report.add(name, after, "per second", floor=before, floor_is="before them")


def burst(rig: Rig, name: str, calls: int) -> tuple[float, int]:
    """Return the seconds from the first call to the last answer, and the count of right answers."""
    rig.function(name, replicas=WARM, router=rig.controller, scale=ScalePolicy(min=WARM, max=100))
    until(lambda: rig.known(name).free == WARM, f"{WARM} warm replicas of {name}")
    load = offer(rig, name, callers=calls, calls=calls, seconds=PATIENCE_S, router=rig.controller)
    rig.remove(name)
    return max(load.answers, default=load.ended) - load.began, len(load.answers)


if __name__ == "__main__":
    main("burst", measure, bursts=BURSTS, calls=CALLS)
