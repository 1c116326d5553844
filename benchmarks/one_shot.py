"""Measures throughput and latency when every call gets a fresh process.

rate         throughput of 16 callers of `add` with `isolation: process` on one replica, through a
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
from benchmarks.rig.events import event_rate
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
MAX_WARM_RATIO = 1.3

LOOP_IS = "bare loop of fork, call, handler, result, end"


class Cost(NamedTuple):
    """CPU time in seconds, and minor page faults: pages of memory that were looked up or copied."""

    cpu: float
    faults: float


#: The cost of each component: router, main process, zygote, supervisor, worker.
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
            _init, *replica = rig.exec_program(PROCESS, "computing.py")
            return by_component(replica, rig.exec_program("router", "computing.py"))

        rig.function(PROCESS, replicas=1, router=router, isolation="process", preload=True)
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
        add_rate(report, ours, churn, floors.DESCRIPTIONS[SLEEP])
        theirs = offer_to_original(
            rig, callers=CALLERS, replicas=CONTAINERS, seconds=CONTAINER_S, delay=0
        )
        add_rate(report, ours, theirs.results_per_second, "original funker, restart delay 0 s")


def locally(report: Report, seconds: float) -> None:
    with LocalRig() as rig:

        def load(name: str, lasting: float) -> Load:
            summary = rig.run("load.py", name, CALLERS, lasting, env=rig.environment)
            return Load(**summary)

        def used() -> Costs:
            replica = rig.run("computing.py", rig.idle(PROCESS).pid)
            return by_component(replica, rig.run("computing.py", rig.router_pid))

        rig.function(PROCESS, replicas=1, isolation="process", preload=True)
        ours = by_turns(report, rig.run, lambda s: load(PROCESS, s), used, seconds)

        rig.function(CONTAINER, replicas=LOCAL_CONTAINERS)
        beside_containers(report, ours, load(CONTAINER, RAMP_S + CONTAINER_S))
        callers = {
            name: {"arguments": ["call", name], "environment": rig.environment}
            for name in (PROCESS, CONTAINER)
        }
        warm(report, rig.run("turns.py", json.dumps(callers), WARM_TURNS, WARM_CALLS, GAP_S))


def by_component(replica: list[dict[str, Any]], router: list[dict[str, Any]]) -> Costs:
    """Sort the output of `computing.py` for the replica's main process and for the router."""
    main_process, zygote, supervisor, *_ = replica
    components = {
        "main process": main_process,
        "zygote": zygote,
        "supervisor": supervisor,
        "worker": supervisor["ended"],
    }
    components["router"] = {
        name: sum(generation[name] for generation in router) for name in Cost._fields
    }
    return {name: Cost(used["cpu"], used["faults"]) for name, used in components.items()}


def by_turns(
    report: Report,
    run: Callable[..., Any],
    load: Callable[[float], Load],
    used: Callable[[], Costs],
    seconds: float,
) -> float:
    """Measure the loop and the function in turns. Returns the function's results per second."""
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
        measured = load(WARM_S + seconds)
        errors += measured.errors
        calls = len(measured.results)
        of_a_call = {
            component: Cost(
                *((now - then) / calls for now, then in zip(after, before[component], strict=True))
            )
            for component, after in used().items()
        }
        of_a_call["caller"] = Cost(measured.cpu_seconds / calls, 0)
        of_a_call["loop"] = Cost(one["cpu_seconds"] / one["calls"], one["faults"] / one["calls"])
        costs.append(of_a_call)
        ours.append(event_rate(measured.between(measured.began + WARM_S, measured.ended)))
        parallel = run("forks.py", seconds, cpus)
        loops.append(parallel["calls"] / parallel["seconds"])
    floor = percentile(loop, 50)
    rate = percentile(ours, 50)
    report.add("calls without a result", errors, "calls", target=at_most(0, "none"))
    add_rate(report, rate, floor, LOOP_IS)
    add_rate(report, rate, percentile(loops, 50), f"{LOOP_IS}, one for each CPU")
    add_costs(report, costs)
    return rate


def add_costs(report: Report, turns: list[Costs]) -> None:
    """Report the CPU time of a call: of each component, and in total beside the loop."""
    *components, loop = turns[0]
    for component in components:
        cpu = percentile([costs[component].cpu for costs in turns], 50)
        report.add(f"CPU time of a call, {component}", cpu * 1000, "ms")
    floor = percentile([costs[loop].cpu for costs in turns], 50) * 1000
    report.add(
        "CPU time of a call, all of them",
        percentile([sum(costs[component].cpu for component in components) for costs in turns], 50)
        * 1000,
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
    name = f"{CALLERS} callers with container, calls without a result"
    report.add(name, load.errors, "calls", target=at_most(0, "none"))
    rate = event_rate(load.between(load.began + RAMP_S, load.ended))
    add_rate(report, ours, rate, "the same callers with container")


def add_rate(report: Report, ours: float, theirs: float, baseline: str) -> None:
    name = f"{CALLERS} callers of one replica with process, results"
    report.add(name, ours, "per second", floor=theirs, floor_is=baseline)


def warm(report: Report, times: Times) -> None:
    # Skip the first call of each turn, which follows a pause: see warm_call.
    later = {
        name: [ms for turn in turn_times for ms in turn[1:]] for name, turn_times in times.items()
    }
    for percent, name in ((50, "median"), (90, "90 %")):
        floor = percentile(later[CONTAINER], percent)
        report.add(
            f"warm call with process, {name}",
            percentile(later[PROCESS], percent),
            "ms",
            floor=floor,
            floor_is="warm call with container",
            target=at_most(MAX_WARM_RATIO * floor, f"{MAX_WARM_RATIO:g} of container's")
            if percent == 50
            else None,
        )


if __name__ == "__main__":
    main("one-shot", measure, backend=("swarm", "local"), seconds=TURN_S)
