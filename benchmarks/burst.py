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
from benchmarks.rig.floors import DESCRIPTIONS, SLEEP
from benchmarks.rig.load import offer
from funker.spec import ScalePolicy

CALLS = 60
WARM = 2
BURSTS = 3
#: Timeout of a burst, and seconds of each measurement of the floor.
BURST_TIMEOUT_S, FLOOR_S = 180.0, 30.0
#: Replicas for measuring the floor: more than the engine can start at once.
REPLICAS = 8
#: The target, as a multiple of the floor.
MAX_RATIO = 1.35


def measure(report: Report, *, bursts: int, calls: int) -> None:
    times = []
    correct = 0
    with Rig(controlled=True) as rig:
        floors.create(rig, router=rig.controller)
        start_rates = [floors.starts_per_second(rig, SLEEP, replicas=REPLICAS, seconds=FLOOR_S)]
        for number in range(1, bursts + 1):
            took, results = burst(rig, f"add-{number}", calls)
            times.append(took)
            correct += results
        start_rates.append(floors.starts_per_second(rig, SLEEP, replicas=REPLICAS, seconds=FLOOR_S))

    where = f"{calls} calls at once on {WARM} warm replicas"
    report.add(
        f"{where}, {bursts} times, correct results",
        correct,
        "calls",
        target=at_least(bursts * calls, "all of them"),
    )
    floor = calls / mean(start_rates)
    report.add(
        f"{where}, until the last result, median",
        percentile(times, 50),
        "s",
        floor=floor,
        floor_is=f"{calls} {DESCRIPTIONS[SLEEP]}, at their rate",
        target=at_most(MAX_RATIO * floor, f"{MAX_RATIO} of the floor"),
    )
    report.add("the slowest of them", max(times), "s", floor=floor, floor_is="as above")
    before, after = start_rates
    name = f"{DESCRIPTIONS[SLEEP]}, after the bursts"
    report.add(name, after, "per second", floor=before, floor_is="before them")


def burst(rig: Rig, name: str, calls: int) -> tuple[float, int]:
    """Return the seconds from the first call to the last result, and how many were correct."""
    rig.function(name, replicas=WARM, router=rig.controller, scale=ScalePolicy(min=WARM, max=100))
    until(lambda: rig.status(name).free == WARM, f"{WARM} warm replicas of {name}")
    load = offer(
        rig, name, callers=calls, calls=calls, seconds=BURST_TIMEOUT_S, router=rig.controller
    )
    rig.remove(name)
    return max(load.results, default=load.ended) - load.began, len(load.results)


if __name__ == "__main__":
    main("burst", measure, bursts=BURSTS, calls=CALLS)
