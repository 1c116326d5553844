"""Measures throughput and latency when every call gets a fresh process.

pace        throughput of 16 callers of `add` with `isolation: process` on one replica, through a
            router, alternating with a bare loop that forks, runs the handler, sends the result and
            exits; compared with `container` on 8 replicas, the engine's container start rate, and
            the original funker 0.0.1
cost        the CPU time per call in all processes involved, compared with the loop's
warm call   one caller: a call to a replica with `process`, compared with a warm call with
            `container`

With --backend local, containers are processes on this machine, and the engine and the original are
left out.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from typing import Any, NamedTuple

from benchmarks.report import Report, at_most, main, percentile
from benchmarks.rig import Rig, floors
from benchmarks.rig.events import pace
from benchmarks.rig.floors import RAMP_S, SLEEP
from benchmarks.rig.load import Load, offer, offer_to_original
from benchmarks.rig.local import LocalRig
from benchmarks.warm_call import Times

PROCESS = "add-process"
CONTAINER = "add-container"
CALLERS = 16
#: Replicas with a container for each call. With `process`, one replica is enough, because it has a
#: slot for each CPU.
CONTAINERS, LOCAL_CONTAINERS = 8, 4
#: Turns of the loop and the function, and the seconds of each turn.
TURNS, TURN_S = 5, 8.0
#: Seconds at the start of a load that don't count.
WARM_S = 1.0
CONTAINER_S = 30.0
#: Turns of the two callers of warm replicas, calls per turn, and seconds between calls.
WARM_TURNS, WARM_CALLS, GAP_S = 8, 11, 0.8
#: Target: a multiple of the time of a warm call with `container`.
WARM = 1.3

LOOP_IS = "bare loop of fork, call, handler, answer, end"


class Cost(NamedTuple):
    """CPU time in seconds, and minor page faults: pages of memory that were looked up or copied."""

    cpu: float
    faults: float


#: The cost of each part of a call: router, front, zygote, supervisor, worker.
Costs = dict[str, Cost]


def measure(report: Report, *, backend: str, seconds: float) -> None:
    if backend == "local":
        locally(report, seconds)
    else:
        on_swarm(report, seconds)


def on_swarm(report: Report, seconds: float) -> None:
    with Rig() as rig:
        router = rig.router("router")

        def load(name: str, lasting: float) -> Load:
            return offer(rig, name, callers=CALLERS, seconds=lasting, router=router)

        def used() -> Costs:
            _init, *replica = rig.look(PROCESS, "computing.py")
            return by_part(replica, rig.look("router", "computing.py"))

        rig.function(PROCESS, replicas=1, router=router, isolation="process")
        ours = by_turns(report, rig.run, lambda s: load(PROCESS, s), used, seconds)

        rig.function(CONTAINER, replicas=CONTAINERS, router=router)
        beside_containers(report, ours, load(CONTAINER, RAMP_S + CONTAINER_S))
        callers = {
            name: {"arguments": ["call", rig.full_name(name)], "environment": router.environment}
            for name in (PROCESS, CONTAINER)
        }
        turns = ("turns.py", json.dumps(callers), WARM_TURNS, WARM_CALLS, GAP_S)
        warm(report, rig.run_with(*turns, files=router.files))
        rig.scale(CONTAINER, 0)
        rig.scale(PROCESS, 0)

        floors.create(rig, router=router)
        churn = floors.starts_per_second(rig, SLEEP, replicas=CONTAINERS, seconds=CONTAINER_S)
        add_pace(report, ours, churn, floors.WHAT[SLEEP])
        theirs = offer_to_original(
            rig, callers=CALLERS, replicas=CONTAINERS, seconds=CONTAINER_S, delay=0
        )
        add_pace(report, ours, theirs.answers_per_second, "original funker, restart delay 0 s")


def locally(report: Report, seconds: float) -> None:
    with LocalRig() as rig:

        def load(name: str, lasting: float) -> Load:
            told = rig.run("load.py", name, CALLERS, lasting, env=rig.environment)
            return Load(**told)

        def used() -> Costs:
            replica = rig.run("computing.py", rig.idle(PROCESS).pid)
            return by_part(replica, rig.run("computing.py", rig.router_pid))

        rig.function(PROCESS, replicas=1, isolation="process")
        ours = by_turns(report, rig.run, lambda s: load(PROCESS, s), used, seconds)

        rig.function(CONTAINER, replicas=LOCAL_CONTAINERS)
        beside_containers(report, ours, load(CONTAINER, RAMP_S + CONTAINER_S))
        callers = {
            name: {"arguments": ["call", name], "environment": rig.environment}
            for name in (PROCESS, CONTAINER)
        }
        warm(report, rig.run("turns.py", json.dumps(callers), WARM_TURNS, WARM_CALLS, GAP_S))


def by_part(replica: list[dict[str, Any]], router: list[dict[str, Any]]) -> Costs:
    """Sort the output of `computing.py` for the replica's front and for the router."""
    front, zygote, supervisor, *_ = replica
    parts = {
        "front": front,
        "zygote": zygote,
        "supervisor": supervisor,
        "worker": supervisor["ended"],
    }
    parts["router"] = {name: sum(each[name] for each in router) for name in Cost._fields}
    return {name: Cost(used["cpu"], used["faults"]) for name, used in parts.items()}


def by_turns(
    report: Report,
    run: Callable[..., Any],
    load: Callable[[float], Load],
    used: Callable[[], Costs],
    seconds: float,
) -> float:
    """Measure the loop and the function in turns. Returns the function's answers per second."""
    cpus = os.cpu_count() or 1
    ours = []
    loop = []
    loops = []
    costs: list[Costs] = []
    errors = 0
    load(WARM_S)
    for _ in range(TURNS):
        one = run("forks.py", seconds)
        loop.append(one["calls"] / one["seconds"])
        before = used()
        answered = load(WARM_S + seconds)
        errors += answered.errors
        calls = len(answered.answers)
        of_a_call = {
            part: Cost(
                *((now - then) / calls for now, then in zip(after, before[part], strict=True))
            )
            for part, after in used().items()
        }
        of_a_call["caller"] = Cost(answered.cpu_seconds / calls, 0)
        of_a_call["loop"] = Cost(one["cpu_seconds"] / one["calls"], one["faults"] / one["calls"])
        costs.append(of_a_call)
        ours.append(pace(answered.between(answered.began + WARM_S, answered.ended)))
        each = run("forks.py", seconds, cpus)
        loops.append(each["calls"] / each["seconds"])
    floor = percentile(loop, 50)
    rate = percentile(ours, 50)
    report.add("calls without an answer", errors, "calls", target=at_most(0, "none"))
    add_pace(report, rate, floor, LOOP_IS)
    add_pace(report, rate, percentile(loops, 50), f"{LOOP_IS}, one for each CPU")
    add_costs(report, costs)
    return rate


def add_costs(report: Report, turns: list[Costs]) -> None:
    """Report the CPU time of a call: of each part, and in total beside the loop."""
    *parts, loop = turns[0]
    for part in parts:
        cpu = percentile([costs[part].cpu for costs in turns], 50)
        report.add(f"computing time of a call, {part}", cpu * 1000, "ms")
    floor = percentile([costs[loop].cpu for costs in turns], 50) * 1000
    report.add(
        "computing time of a call, all of them",
        percentile([sum(costs[part].cpu for part in parts) for costs in turns], 50) * 1000,
        "ms",
        floor=floor,
        floor_is=LOOP_IS,
    )
    report.add(
        "pages of memory looked up or copied for a call, supervisor and worker",
        percentile([costs["supervisor"].faults + costs["worker"].faults for costs in turns], 50),
        "pages",
        floor=percentile([costs[loop].faults for costs in turns], 50),
        floor_is=LOOP_IS,
    )


def beside_containers(report: Report, ours: float, load: Load) -> None:
    name = f"{CALLERS} callers with container, calls without an answer"
    report.add(name, load.errors, "calls", target=at_most(0, "none"))
    rate = pace(load.between(load.began + RAMP_S, load.ended))
    add_pace(report, ours, rate, "the same callers with container")


def add_pace(report: Report, ours: float, theirs: float, who: str) -> None:
    name = f"{CALLERS} callers of one replica with process, answers"
    report.add(name, ours, "per second", floor=theirs, floor_is=who)


def warm(report: Report, times: Times) -> None:
    # Skip the first call of each turn, which follows a pause: see warm_call.
    later = {name: [ms for turn in each for ms in turn[1:]] for name, each in times.items()}
    for share, name in ((50, "median"), (90, "90 %")):
        floor = percentile(later[CONTAINER], share)
        report.add(
            f"warm call with process, {name}",
            percentile(later[PROCESS], share),
            "ms",
            floor=floor,
            floor_is="warm call with container",
            target=at_most(WARM * floor, f"{WARM:g} of container's") if share == 50 else None,
        )


if __name__ == "__main__":
    main("one-shot", measure, backend=("swarm", "local"), seconds=TURN_S)
