"""Measures the cost of a call when one process handles all calls (`isolation: none`).

Compares the CPU time of a call in all processes involved: caller, gateway, router and replica. The
floors are a replica that only adds, behind the same router, and a fresh process for each call. An
HTTP server as a function is compared with the same server without Funker. 16 concurrent callers
call over ZeroMQ and over HTTP, and the functions are measured alternately. Needs no engine.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Callable, Iterator
from typing import NamedTuple

from benchmarks.gateway import GATEWAY, Serving, requests, serving
from benchmarks.report import Report, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import free_port
from benchmarks.router import Process

CALLERS = 16
#: Turns of each function.
TURNS = 5
#: Functions: echo peers, a lasting process, a fresh process for each call, an HTTP server.
ECHO, SHARED_PROCESS, FRESH_PROCESS, SERVED = "echo", "stays", "fresh", "served"
DESCRIPTIONS = {SHARED_PROCESS: "the process stays", FRESH_PROCESS: "a fresh process for each"}


class Turn(NamedTuple):
    """CPU time per call in µs, and calls per second."""

    cost: float
    rate: float


#: Calls a function for a while. Returns the count of results, seconds, and the caller's CPU time.
Load = Callable[[str], tuple[int, float, float]]


def measure(report: Report, *, seconds: float) -> None:
    with LocalRig() as rig, echoes(rig) as echo:
        rig.function(SHARED_PROCESS, replicas=1, isolation="none", slots=CALLERS)
        rig.function(FRESH_PROCESS, replicas=1, isolation="process", preload=True, slots=CALLERS)

        def over_zeromq(name: str) -> tuple[int, float, float]:
            done = rig.run("load.py", name, CALLERS, seconds, env=rig.environment)
            if done["failed"] or done["stuck"]:
                raise RuntimeError(f"{name}: {done['failed']}, {done['stuck']} stuck")
            return len(done["results"]), seconds, done["cpu_seconds"]

        compare(report, rig, echo, over_zeromq, "over ZeroMQ")
        with serving(GATEWAY, rig.environment) as gateway:

            def over_http(name: str) -> tuple[int, float, float]:
                before = gateway.process.cpu_s()
                done = requests(gateway, seconds, callers=CALLERS, function=name)
                return (
                    done.results,
                    done.seconds,
                    done.cpu_seconds + gateway.process.cpu_s() - before,
                )

            compare(report, rig, echo, over_http, "over HTTP")
            server(report, rig, echo, over_http, seconds)


@contextlib.contextmanager
def echoes(rig: LocalRig) -> Iterator[Process]:
    """Start an echo peer, which is the only replica of a function of its own."""
    options = {
        "url": rig.environment["FUNKER_ROUTER"],
        "key_file": rig.environment["FUNKER_KEY_FILE"],
        "replicas": {ECHO: 1},
        "slots": CALLERS,
        "adds": True,
    }
    process = Process("benchmarks.echo.peers", json.dumps(options), ready_stream="stdout")
    try:
        process.request(queue=0, serve_s=3600)
        yield process
    finally:
        process.kill()


def compare(report: Report, rig: LocalRig, echo: Process, load: Load, transport: str) -> None:
    turns: dict[str, list[Turn]] = {ECHO: [], SHARED_PROCESS: [], FRESH_PROCESS: []}
    for number in range(TURNS + 1):
        for name, measured in turns.items():
            turn = measure_turn(rig, echo, load, name)
            if number:  # the first turn fills caches
                measured.append(turn)
    cost = {name: percentile([turn.cost for turn in each], 50) for name, each in turns.items()}
    rate = {name: percentile([turn.rate for turn in each], 50) for name, each in turns.items()}
    label = f"{CALLERS} callers {transport}, {DESCRIPTIONS[SHARED_PROCESS]}"
    adding = "a replica that only adds, behind the same router"
    for floor, floor_is in (
        (cost[ECHO], adding),
        (cost[FRESH_PROCESS], DESCRIPTIONS[FRESH_PROCESS]),
    ):
        report.add(
            f"{label}: CPU time of a call",
            cost[SHARED_PROCESS],
            "µs",
            floor=floor,
            floor_is=floor_is,
        )
    report.add(
        f"{label}: results",
        rate[SHARED_PROCESS],
        "per second",
        floor=rate[ECHO],
        floor_is="a replica that only adds",
    )


def server(report: Report, rig: LocalRig, echo: Process, load: Load, seconds: float) -> None:
    """Measure an HTTP server as a function.

    The floor is the server's own cost plus the cost of reaching a replica that only adds.
    """
    port = str(free_port())
    rig.function(
        SERVED,
        replicas=1,
        command=f"{sys.executable} adder.py",
        env={"FUNKER_SERVER_PORT": str(free_port())},
        isolation="none",
        slots=CALLERS,
    )
    alone = Process(
        "benchmarks.programs.adder", ready_stream="stderr", env={"FUNKER_SERVER_PORT": port}
    )
    try:
        turns: dict[str, list[Turn]] = {ECHO: [], SERVED: [], "alone": []}
        for number in range(TURNS + 1):
            turn_by_name = {name: measure_turn(rig, echo, load, name) for name in (ECHO, SERVED)}
            before = alone.cpu_s()
            done = requests(Serving(alone, f"127.0.0.1:{port}"), seconds, callers=CALLERS)
            spent = (alone.cpu_s() - before + done.cpu_seconds) / done.results * 1e6
            turn_by_name["alone"] = Turn(spent, done.rate)
            if number:
                for name, turn in turn_by_name.items():
                    turns[name].append(turn)
    finally:
        alone.kill()
    cost = {name: percentile([turn.cost for turn in each], 50) for name, each in turns.items()}
    rate = {name: percentile([turn.rate for turn in each], 50) for name, each in turns.items()}
    label = f"{CALLERS} callers of an HTTP server (Uvicorn)"
    report.add(
        f"{label}: CPU time of a call",
        cost[SERVED],
        "µs",
        floor=cost[ECHO] + cost["alone"],
        floor_is="a replica that only adds, and the server by itself",
    )
    report.add(
        f"{label}: results",
        rate[SERVED],
        "per second",
        floor=rate["alone"],
        floor_is="the server by itself",
    )


def measure_turn(rig: LocalRig, echo: Process, load: Load, name: str) -> Turn:
    """Measure one turn of a function."""

    def used() -> float:
        pids = [rig.router_pid] + ([] if name == ECHO else [rig.idle(name).pid])
        trees = [rig.run("computing.py", pid) for pid in pids]
        # The parent's count includes ended children that the parent has waited for.
        own = float(sum(each["cpu"] + each["ended"]["cpu"] for tree in trees for each in tree))
        return own + (echo.cpu_s() if name == ECHO else 0.0)

    before = used()
    results, seconds, caller_s = load(name)
    return Turn((used() - before + caller_s) / results * 1e6, results / seconds)


if __name__ == "__main__":
    main("services", measure, seconds=4.0)
