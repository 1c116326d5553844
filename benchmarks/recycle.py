"""Measures the engine's cost per call: time to replace a replica, starts per second, and memory.

A container exits after its call, so the rate at which the engine replaces containers is the floor.
The same run measures this rate, alternating with the function, for two services that have the
function's image, network and settings but do almost nothing: one sleeps briefly, the other imports
zmq and json.

    recycle          pool of 1: from the engine's event `die` to the next replica's first PONG
                     with state idle, seen from another container; floor: from `die` to `start`
    starts           pool of 8 with callers that consume each idle replica at once: `start` events
    memory           PSS of the main process and the worker of an idle replica

With --backend local, the floor is the rate at which the machine starts Python with zmq:

    recycle          from a replica's exit until the next replica is idle; floor: from the start of
                     a process until it has imported zmq
    starts           pool of 4: results; floor: starts of processes that import zmq and exit
"""

from __future__ import annotations

import re
import time
from typing import Any

from benchmarks.report import Report, at_least, at_most, main, percentile
from benchmarks.rig import Rig, floors
from benchmarks.rig.events import event_rate
from benchmarks.rig.floors import IMPORTS, LIFETIME_S, RAMP_S, SLEEP
from benchmarks.rig.load import offer
from benchmarks.rig.local import IMPORT_ZMQ, LocalRig

FUNCTION = "add"

#: Turns of the floor and the function, and the seconds of each turn.
RECYCLE_TURNS, RECYCLE_S = 3, 8.0
CHURN_TURNS = 3
CHURN_S = 9.0
#: In a busy pool, nearly all replicas are starting, so a few callers are enough to use up each new
#: replica. More callers would take CPU time from the engine.
POOL, CALLERS = 8, 4

PSS_MB = 30


#: For the local backend: replicas to use up, with the seconds before each; then turns of a pool,
#: seconds per turn, seconds that don't count, and replicas.
LOCAL_RECYCLES, LOCAL_PAUSE_S = 60, 0.2
LOCAL_TURNS = 3
LOCAL_S = 8.0
LOCAL_RAMP_S = 1.0
LOCAL_POOL = 4

PYTHON_IS = "Python that imports zmq"


def measure(report: Report, *, backend: str) -> None:
    if backend == "local":
        locally(report)
    else:
        on_swarm(report)


def on_swarm(report: Report) -> None:
    with Rig() as rig:
        rig.function(FUNCTION, replicas=1)
        memory(report, rig)
        rig.scale(FUNCTION, 0)
        floors.create(rig)
        recycle(report, rig)
        churn(report, rig)


def memory(report: Report, rig: Rig) -> None:
    # `watch.py` ends as soon as the replica is idle. While another Python runs, shared pages count
    # half.
    rig.run("watch.py", rig.full_name(FUNCTION), 0, 0)
    (replica,) = rig.containers(FUNCTION)
    output: Any = replica.exec_run(["sh", "-c", _SIZES]).output
    sizes = output.decode()
    assert "Pss:" in sizes, f"found no process of the replica: {sizes}"
    pss = sum(int(size) for size in re.findall(r"^Pss: +(\d+) kB", sizes, re.MULTILINE)) / 1024
    rss = sum(int(size) for size in re.findall(r"^Rss: +(\d+) kB", sizes, re.MULTILINE)) / 1024
    report.add(
        "idle replica, PSS of main process and worker",
        pss,
        "MB",
        target=at_most(PSS_MB, f"{PSS_MB} MB"),
    )
    report.add("idle replica, RSS of main process and worker (shared pages twice)", rss, "MB")


#: Leaves out the shell itself, whose command line doesn't begin with a path.
_SIZES = """
for process in /proc/[0-9]*; do
    case $(tr '\\0' ' ' < $process/cmdline) in /*/python3*) cat $process/smaps_rollup ;; esac
done
"""


def recycle(report: Report, rig: Rig) -> None:
    ends = []
    recycles = []
    starts = []
    for _ in range(RECYCLE_TURNS):
        began = time.time()
        rig.scale(SLEEP, 1)
        time.sleep(RECYCLE_S)
        rig.scale(SLEEP, 0)
        ends += gaps(rig.events.ends(SLEEP), rig.events.starts(SLEEP), began)

        began = time.time()
        rig.scale(FUNCTION, 1)
        # Each replica stays idle for as long as the floor's service sleeps.
        idle = rig.run("watch.py", rig.full_name(FUNCTION), RECYCLE_S, LIFETIME_S)
        rig.scale(FUNCTION, 0)
        recycles += gaps(rig.events.ends(FUNCTION), idle, began)
        starts += gaps(rig.events.starts(FUNCTION), idle, began)
    floor = percentile(ends, 50)
    report.add(
        "pool of 1, exit to idle, median",
        percentile(recycles, 50),
        "ms",
        floor=floor,
        floor_is="exit to start of a one-shot that sleeps",
    )
    report.add(
        "pool of 1, exit to idle, 90 %",
        percentile(recycles, 90),
        "ms",
        floor=percentile(ends, 90),
        floor_is="exit to start of a one-shot that sleeps",
    )
    report.add("pool of 1, container's start to idle, median", percentile(starts, 50), "ms")


def gaps(causes: list[float], effects: list[float], since: float) -> list[float]:
    """Return the milliseconds from each cause after `since` to the first effect that follows.

    Skips a cause if the next cause comes before the effect.
    """
    times = [at for at in causes if at >= since]
    durations = []
    for at, following in zip(times, [*times[1:], float("inf")], strict=True):
        first = min((effect for effect in effects if effect > at), default=float("inf"))
        if first < following:
            durations.append((first - at) * 1000)
    return durations


def churn(report: Report, rig: Rig) -> None:
    rates: dict[str, list[float]] = {SLEEP: [], IMPORTS: [], FUNCTION: []}
    for turn in range(CHURN_TURNS):
        # Change the order each turn, because every measurement burdens the next.
        for name in [*rates][turn:] + [*rates][:turn]:
            rates[name].append(
                starts_per_second(rig)
                if name == FUNCTION
                else floors.starts_per_second(rig, name, replicas=POOL, seconds=CHURN_S)
            )
    ours = percentile(rates[FUNCTION], 50)
    for name, min_ratio in floors.MIN_RATIOS.items():
        floor = percentile(rates[name], 50)
        report.add(
            f"pool of {POOL}, starts beside {name}",
            ours,
            "per second",
            floor=floor,
            floor_is=floors.DESCRIPTIONS[name],
            target=at_least(min_ratio * floor, f"{min_ratio} of the floor"),
        )


def starts_per_second(rig: Rig) -> float:
    """Return the rate of starts while callers use up the function's replicas at once."""
    rig.scale(FUNCTION, POOL)
    ended = offer(rig, FUNCTION, callers=CALLERS, seconds=RAMP_S + CHURN_S).ended
    rig.scale(FUNCTION, 0)
    return event_rate([at for at in rig.events.starts(FUNCTION) if ended - CHURN_S <= at < ended])


def locally(report: Report) -> None:
    with LocalRig() as rig:
        rig.function(FUNCTION, replicas=1)
        local_recycle(report, rig)
        local_churn(report, rig)


def local_recycle(report: Report, rig: LocalRig) -> None:
    recycles = []
    starts = []
    replica = rig.idle(FUNCTION)
    for _ in range(LOCAL_RECYCLES):
        # Let the previous process finish its cleanup.
        time.sleep(LOCAL_PAUSE_S)
        ended = rig.consume(FUNCTION, replica)
        replica = rig.idle(FUNCTION, after=replica)
        recycles.append((time.perf_counter() - ended) * 1000)
        time.sleep(LOCAL_PAUSE_S)
        starts.append(rig.start_python())
    for percent, name in ((50, "median"), (90, "90 %")):
        report.add(
            f"pool of 1, exit to idle, {name}",
            percentile(recycles, percent),
            "ms",
            floor=percentile(starts, percent),
            floor_is=f"start of {PYTHON_IS}",
        )


def local_churn(report: Report, rig: LocalRig) -> None:
    ours = []
    floor = []
    lasting = LOCAL_RAMP_S + LOCAL_S
    for _ in range(LOCAL_TURNS):
        rig.scale(FUNCTION, LOCAL_POOL)
        load = rig.run("load.py", FUNCTION, LOCAL_POOL, lasting, env=rig.environment)
        rig.scale(FUNCTION, 0)
        ours.append(event_rate([at for at in load["results"] if 0 <= load["ended"] - at < LOCAL_S]))

        pool = rig.keep(LOCAL_POOL, "-c", IMPORT_ZMQ)
        time.sleep(lasting)
        ended = time.time()
        floor.append(event_rate([at for at in pool.end() if 0 <= ended - at < LOCAL_S]))
    report.add(
        f"pool of {LOCAL_POOL}, results as fast as replicas come",
        percentile(ours, 50),
        "per second",
        floor=percentile(floor, 50),
        floor_is=f"starts of {PYTHON_IS} and ends, {LOCAL_POOL} at a time",
    )


if __name__ == "__main__":
    main("recycle", measure, backend=("swarm", "local"))
