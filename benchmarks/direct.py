"""Measures direct calls on the function's own network, without a controller.

latency     a call to a warm replica, alternating with a bare ZeroMQ connection and round trip to an
            equally fresh process, at the same rate
load        16 callers on 4 replicas: the success rate and the results per second, compared with the
            original funker 0.0.1 under the same load
"""

from __future__ import annotations

from benchmarks.report import Report, at_least, main, percentile
from benchmarks.rig import Rig
from benchmarks.rig.load import Load, offer, offer_to_original

FUNCTION = "add"
ECHO = "echo"
POOL = "adds"
#: Samples of each kind, and the seconds before each for the machine to calm down.
SAMPLES, SETTLE_S = 40, 0.25
CALLERS = 16
REPLICAS = 4
LOAD_S = 15.0
#: Seconds between a replica's end and the next start, for the original: the engine's default, and
#: none.
DELAYS = (5, 0)


def measure(report: Report) -> None:
    with Rig() as rig:
        latency(report, rig)
        load(report, rig)


def latency(report: Report, rig: Rig) -> None:
    rig.function(FUNCTION, replicas=1)
    rig.one_shot(ECHO, ["python3", "/app/echo.py"], replicas=1)
    times = rig.run(
        "direct_latency.py", rig.full_name(FUNCTION), rig.full_name(ECHO), SAMPLES, SETTLE_S
    )
    for name in (FUNCTION, ECHO):
        rig.scale(name, 0)
    for percent, name in ((50, "median"), (90, "90 %")):
        report.add(
            f"direct call of a warm replica, {name}",
            percentile(times["call_ms"], percent),
            "ms",
            floor=percentile(times["round_trip_ms"], percent),
            floor_is="bare ZeroMQ connection and round trip to a fresh process, same overlay",
        )


def load(report: Report, rig: Rig) -> None:
    rig.function(POOL, replicas=REPLICAS)
    ours = offer(rig, POOL, callers=CALLERS, seconds=LOAD_S)
    rig.scale(POOL, 0)
    for delay in DELAYS:
        theirs = offer_to_original(
            rig, callers=CALLERS, replicas=REPLICAS, seconds=LOAD_S, delay=delay
        )
        compare(report, ours, theirs, f"original funker, restart delay {delay} s")


def compare(report: Report, ours: Load, theirs: Load, baseline: str) -> None:
    where = f"{CALLERS} callers on {REPLICAS} replicas"
    report.add(
        f"{where}, successful calls",
        ours.success_percent,
        "%",
        floor=theirs.success_percent,
        floor_is=baseline,
        target=at_least(100, "every call succeeds"),
    )
    report.add(
        f"{where}, results",
        ours.results_per_second,
        "per second",
        floor=theirs.results_per_second,
        floor_is=baseline,
    )


if __name__ == "__main__":
    main("direct", measure)
