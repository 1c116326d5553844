"""Measures the latency of a call to a warm replica through the router, compared with the minimum.

Each call finds an idle replica, because the pool is larger than what one caller consumes at this
rate. The floor is a message through a bare forwarder with two sockets, in place of the router, to a
bare process that responds and exits. This process is as fresh as a replica. The overlay and the
image (or the machine and the kind of socket), the pool and the call rate are the same, and all
connections are open beforehand. Both are measured with and without CURVE, but the local router
always uses CURVE.

The callers alternate in turns of several calls each. The first call of a turn follows a pause,
during the other callers' turns, and is reported separately: the router waits for a heartbeat from a
caller that was silent before it dispatches the call, and any process is slower after a sleep.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

from benchmarks.report import Report, main, percentile
from benchmarks.rig import Rig
from benchmarks.rig.controller import Router
from benchmarks.rig.local import LocalRig

#: Seconds between calls. Long enough for the engine to replace the last call's replica, and shorter
#: than the silence (1 s) after which the router waits for a heartbeat from the caller.
GAP_S = 0.8
#: Replicas of each kind. Each call uses up one, and its replacement may take a second.
POOL = 4
#: Turns of each caller, and calls per turn.
TURNS, CALLS = 15, 11
#: Calls that queue for less than these milliseconds found an idle replica: a start takes longer.
WAITED_MS = {"swarm": 100, "local": 20}
#: The number of calls that the router remembers for each function.
REMEMBERED = 200

FLOOR_IS = "bare message through a forwarder to a fresh process and back"


#: The measured services: functions and bare processes, with CURVE and without.
OURS, FLOOR, OURS_OPEN, FLOOR_OPEN = "add-curve", "peer-curve", "add-open", "peer-open"

#: Milliseconds of each call, by service and turn.
Times = dict[str, list[list[float]]]


@dataclass(frozen=True)
class Route:
    """A service behind a router, and how to call the service."""

    service: str
    router: Router
    calls_a_function: bool


def measure(report: Report, *, backend: str, turns: int, calls: int, gap: float) -> None:
    if backend == "local":
        locally(report, turns, calls, gap)
    else:
        on_swarm(report, turns, calls, gap)


def on_swarm(report: Report, turns: int, calls: int, gap: float) -> None:
    with Rig() as rig:
        routes = [*ours_and_floor(rig, "curve", secure=True)]
        routes += ours_and_floor(rig, "open", secure=False)
        compare(report, by_turns(rig, routes, turns, calls, gap))
        for route in routes:
            if route.calls_a_function:
                function = rig.full_name(route.service)
                records = rig.run("query.py", "calls", function, REMEMBERED, router=route.router)
                found_idle(report, route.service, records[: turns * calls], WAITED_MS["swarm"])


def locally(report: Report, turns: int, calls: int, gap: float) -> None:
    with LocalRig() as rig:
        rig.function(OURS, replicas=POOL)
        bare = rig.forwarder("curve", peers=POOL, secure=True)
        bare_open = rig.forwarder("open", peers=POOL, secure=False)
        callers = {
            OURS: {"arguments": ["call", OURS], "environment": rig.environment},
            FLOOR: {"arguments": ["bare"], "environment": bare},
            FLOOR_OPEN: {"arguments": ["bare"], "environment": bare_open},
        }
        compare(report, rig.run("turns.py", json.dumps(callers), turns, calls, gap))
        records = rig.calls(OURS, REMEMBERED)
        found_idle(report, OURS, records[: turns * calls], WAITED_MS["local"])


def compare(report: Report, times: Times) -> None:
    """Report the times of all turns."""
    later = {
        name: [ms for turn in caller_turns for ms in turn[1:]]
        for name, caller_turns in times.items()
    }
    first = {name: [turn[0] for turn in caller_turns] for name, caller_turns in times.items()}
    for percent, name in ((50, "median"), (90, "90 %")):
        floor = percentile(later[FLOOR_OPEN], percent)
        report.add(
            f"call of a warm replica through the router, {name}",
            percentile(later[OURS], percent),
            "ms",
            floor=floor,
            floor_is=FLOOR_IS,
        )
        if OURS_OPEN in later:
            report.add(
                f"the same without CURVE, {name}",
                percentile(later[OURS_OPEN], percent),
                "ms",
                floor=floor,
                floor_is=FLOOR_IS,
            )
        report.add(
            f"the bare message with CURVE, {name}",
            percentile(later[FLOOR], percent),
            "ms",
            floor=floor,
            floor_is="without",
        )
    if OURS_OPEN in later:
        without = percentile(later[OURS_OPEN], 50)
        report.add(
            "what CURVE adds to a call, median",
            percentile(later[OURS], 50),
            "ms",
            floor=without,
            floor_is="the same call without",
        )
    report.add(
        "first call after a silence, median",
        percentile(first[OURS], 50),
        "ms",
        floor=percentile(first[FLOOR_OPEN], 50),
        floor_is=FLOOR_IS + ", after the same silence",
    )


def ours_and_floor(rig: Rig, kind: str, *, secure: bool) -> tuple[Route, Route]:
    """Start a function behind a router, and bare processes behind a forwarder."""
    router = rig.router(f"router-{kind}", secure=secure)
    ours = Route(f"add-{kind}", router, calls_a_function=True)
    rig.function(ours.service, replicas=POOL, router=router)

    forwarder = rig.forwarder(f"forwarder-{kind}", secure=secure)
    floor = Route(f"peer-{kind}", forwarder, calls_a_function=False)
    command = ["python3", "/app/peer.py"]
    rig.one_shot(floor.service, command, replicas=POOL, router=forwarder)
    return ours, floor


def by_turns(rig: Rig, routes: list[Route], turns: int, calls: int, gap: float) -> Times:
    callers = {
        route.service: {
            "arguments": ["call", rig.full_name(route.service)]
            if route.calls_a_function
            else ["bare"],
            "environment": route.router.environment,
        }
        for route in routes
    }
    files = {path: key for route in routes for path, key in route.router.files.items()}
    times: Times = rig.run_with("turns.py", json.dumps(callers), turns, calls, gap, files=files)
    return times


def found_idle(report: Report, name: str, calls: list[dict[str, Any]], waited_ms: float) -> None:
    """Report the share of calls that went through the router to an idle replica.

    The other figures only mean something if this share is close to 100 %.
    """
    warm = [call for call in calls if call["queue_ms"] < waited_ms]
    report.add(
        f"calls of {name} that found an idle replica, of the last {len(calls)}",
        100 * len(warm) / max(1, len(calls)),
        "%",
    )


if __name__ == "__main__":
    backends = ("swarm", "local")
    main("warm-call", measure, backend=backends, turns=TURNS, calls=CALLS, gap=GAP_S)
