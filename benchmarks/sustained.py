"""Sustained load through the router: every call gets a result, at the engine's own start rate.

short load  200 calls, 8 at a time, on 4 replicas
sustained   16 callers on 8 replicas for 5 minutes: errors, and results per second, compared with
            the engine's starts per second of services that sleep, or import zmq and json, and exit,
            measured in the same run, before and after
original    the original funker 0.0.1 under the same load, for a shorter time
"""

from __future__ import annotations

from statistics import mean

from benchmarks.report import Report, at_least, at_most, main
from benchmarks.rig import Rig, floors
from benchmarks.rig.controller import Router
from benchmarks.rig.events import event_rate
from benchmarks.rig.floors import IMPORTS, RAMP_S, SLEEP
from benchmarks.rig.load import Load, offer, offer_to_original

FUNCTION = "add"
FEW = "few"
#: For the short load: calls, calls at a time, replicas, and seconds until the load gives up.
CALLS, AT_A_TIME, FEW_REPLICAS, CALLS_S = 200, 8, 4, 300.0
CALLERS = 16
REPLICAS = 8
SUSTAINED_S = 300.0
#: Seconds at most for each measurement of a floor, and for the original.
FLOOR_S, ORIGINAL_S = 45.0, 30.0
#: Seconds between a replica's end and the next start, for the original: the engine's default, and
#: none.
DELAYS = (5, 0)


def measure(report: Report, *, calls: int, seconds: float) -> None:
    with Rig() as rig:
        router = rig.router("router")
        short_load(report, rig, router, calls)
        load = sustained(report, rig, router, seconds)
        original(report, rig, load, min(ORIGINAL_S, seconds))


def short_load(report: Report, rig: Rig, router: Router, calls: int) -> None:
    where = f"{calls} calls, {AT_A_TIME} at a time on {FEW_REPLICAS} replicas"
    rig.function(FEW, replicas=FEW_REPLICAS, router=router)
    load = offer(rig, FEW, callers=AT_A_TIME, calls=calls, seconds=CALLS_S, router=router)
    rig.scale(FEW, 0)
    correct = len(load.results)
    report.add(f"{where}, correct results", correct, "calls", target=at_least(calls, "all of them"))
    errors(report, where, load)
    report_routed_calls(report, rig, router, FEW, where, load)


def sustained(report: Report, rig: Rig, router: Router, seconds: float) -> Load:
    where = f"{CALLERS} callers on {REPLICAS} replicas for {seconds:g} s"
    floors.create(rig, router=router)
    rig.function(FUNCTION, replicas=0, router=router)
    turn = min(FLOOR_S, seconds)
    rates = {
        name: [floors.starts_per_second(rig, name, replicas=REPLICAS, seconds=turn)]
        for name in (SLEEP, IMPORTS)
    }
    rig.scale(FUNCTION, REPLICAS)
    load = offer(rig, FUNCTION, callers=CALLERS, seconds=RAMP_S + seconds, router=router)
    rig.scale(FUNCTION, 0)
    for name in (IMPORTS, SLEEP):
        rates[name].append(floors.starts_per_second(rig, name, replicas=REPLICAS, seconds=turn))

    errors(report, where, load)
    report_routed_calls(report, rig, router, FUNCTION, where, load)
    ours = event_rate(load.between(load.began + RAMP_S, load.ended))
    for name, min_ratio in floors.MIN_RATIOS.items():
        floor = mean(rates[name])
        report.add(
            f"{where}, results beside {name}",
            ours,
            "per second",
            floor=floor,
            floor_is=floors.DESCRIPTIONS[name],
            target=at_least(min_ratio * floor, f"{min_ratio} of the floor"),
        )
    steadiness(report, rates, load, seconds)
    return load


def errors(report: Report, where: str, load: Load) -> None:
    reasons = ", ".join(f"{number} {reason}" for reason, number in load.failed.items())
    name = f"{where}, errors" + (f" ({reasons})" if reasons else "")
    report.add(name, load.errors, "calls", target=at_most(0, "none"))


def report_routed_calls(
    report: Report, rig: Rig, router: Router, name: str, where: str, load: Load
) -> None:
    """Report the calls that the router knows.

    A caller without a key calls the replicas directly, which would be another measurement.
    """
    functions = rig.run("query.py", "status", router=router)["functions"]
    report.add(
        f"{where}, calls that the router knows of",
        functions.get(rig.full_name(name), {}).get("calls", 0),
        "calls",
        target=at_least(len(load.results), "every result"),
    )


def steadiness(report: Report, rates: dict[str, list[float]], load: Load, seconds: float) -> None:
    """Report how steady the machine was, because slow minutes and other work affect the ratios."""
    for name, (before, after) in rates.items():
        report.add(
            floors.DESCRIPTIONS[name] + ", after the load",
            after,
            "per second",
            floor=before,
            floor_is="before it",
        )
    first = load.began + RAMP_S
    fifth = seconds / 5
    report.add(
        "results in the last fifth of the time",
        len(load.between(load.ended - fifth, load.ended)) / fifth,
        "per second",
        floor=len(load.between(first, first + fifth)) / fifth,
        floor_is="in the first fifth",
    )


def original(report: Report, rig: Rig, ours: Load, seconds: float) -> None:
    where = f"{CALLERS} callers on {REPLICAS} replicas"
    for delay in DELAYS:
        theirs = offer_to_original(
            rig, callers=CALLERS, replicas=REPLICAS, seconds=seconds, delay=delay
        )
        baseline = f"original funker, restart delay {delay} s, for {seconds:g} s"
        report.add(
            f"{where}, successful calls",
            ours.success_percent,
            "%",
            floor=theirs.success_percent,
            floor_is=baseline,
        )
        report.add(
            f"{where}, results",
            ours.results_per_second,
            "per second",
            floor=theirs.results_per_second,
            floor_is=baseline,
        )


if __name__ == "__main__":
    main("sustained", measure, calls=CALLS, seconds=SUSTAINED_S)
