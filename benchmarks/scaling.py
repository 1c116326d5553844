"""Measures how long calls wait in the queue while the autoscaler follows a changing load.

Two loads peak at 60 % of the engine's container start rate: a ramp, and a load that switches on and
off. Each load first calls an autoscaled function, then a function with a fixed number of replicas,
the autoscaler's average. `--plot FILE` draws calls, replicas and queue length over time.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from benchmarks.report import Report, at_least, main, percentile
from benchmarks.rig import Rig, floors
from benchmarks.rig.events import until
from benchmarks.rig.floors import SLEEP
from funker.protocol.status import FunctionStatus
from funker.spec import ScalePolicy

SHAPES = ("ramp", "on-off")
#: Seconds of each load, and of measuring the engine's start rate.
SECONDS, FLOOR_S = 160.0, 30.0
#: The highest rate of calls, as a share of the engine's starts per second.
PEAK_RATIO = 0.6
REPLICAS = 8
POLICY = ScalePolicy(min=1, max=20)
#: Seconds between two queries of the function's status.
POLL_INTERVAL_S = 0.5


@dataclass(frozen=True)
class Run:
    """The measurements of one load on one function. Times are in seconds since the load began."""

    shape: str
    scaled: bool
    arrivals: list[float]
    succeeded: int
    #: Milliseconds that each call waited in the queue. The router remembers only the last 200.
    queued_ms: list[float]
    times: list[float]
    wanted: list[int]
    warm: list[int]
    queue: list[int]


def measure(report: Report, *, seconds: float) -> None:
    runs = []
    with Rig(controlled=True) as rig:
        floors.create(rig, router=rig.controller)
        start_rate = floors.starts_per_second(rig, SLEEP, replicas=REPLICAS, seconds=FLOOR_S)
        for shape in SHAPES:
            scaled = run_load(rig, shape, PEAK_RATIO * start_rate, seconds, POLICY, POLICY.min)
            size = max(1, round(mean(scaled.wanted)))
            fixed = run_load(rig, shape, PEAK_RATIO * start_rate, seconds, None, size)
            runs += [scaled, fixed]
            compare(report, scaled, fixed, size)
    if report.plot:
        draw(runs, report.plot)


def compare(report: Report, scaled: Run, fixed: Run, size: int) -> None:
    where = f"{scaled.shape}, {len(scaled.arrivals)} calls"
    report.add(
        f"{where}, successful",
        scaled.succeeded,
        "calls",
        target=at_least(len(scaled.arrivals), "all of them"),
    )
    for percent in (50, 99):
        floor = percentile(fixed.queued_ms, percent)
        report.add(
            f"{where}, time in the queue, p{percent}",
            percentile(scaled.queued_ms, percent),
            "ms",
            floor=floor,
            floor_is=f"a fixed pool of {size}, the autoscaler's average",
        )


def run_load(
    rig: Rig, shape: str, rate: float, seconds: float, policy: ScalePolicy | None, replicas: int
) -> Run:
    name = f"{shape}-{'scaled' if policy else 'fixed'}"
    rig.function(name, replicas=replicas, router=rig.controller, scale=policy)
    until(lambda: rig.status(name).free == replicas, f"the replicas of {name}")
    arguments = (rig.full_name(name), shape, rate, seconds)
    with polling_status(rig, name) as samples:
        result = rig.run("arrivals.py", *arguments, router=rig.controller)
    records = rig.calls(name)
    rig.remove(name)
    samples = [(at - result["began"], status) for at, status in samples if at >= result["began"]]
    return Run(
        shape=shape,
        scaled=policy is not None,
        arrivals=result["arrivals"],
        succeeded=result["succeeded"],
        queued_ms=[record["queue_ms"] for record in records],
        times=[at for at, _ in samples],
        wanted=[status.wanted or 0 for _, status in samples],
        warm=[status.free for _, status in samples],
        queue=[status.queued for _, status in samples],
    )


@contextmanager
def polling_status(rig: Rig, name: str) -> Iterator[list[tuple[float, FunctionStatus]]]:
    """Record the controller's status of the function during the block, with times."""
    samples: list[tuple[float, FunctionStatus]] = []
    over = threading.Event()

    def poll() -> None:
        with rig.watching(name) as status:
            while not over.wait(POLL_INTERVAL_S):
                samples.append((time.time(), status()))

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield samples
    finally:
        over.set()
        thread.join()


def draw(runs: list[Run], file: Path) -> None:
    """Draw a column for each load: the autoscaled function in colour, the fixed pool in grey."""
    import matplotlib as mpl

    mpl.use("svg" if file.suffix == ".svg" else "agg")
    from matplotlib import pyplot

    figure, axes = pyplot.subplots(
        3, len(SHAPES), figsize=(11, 7), sharex=True, sharey="row", layout="constrained"
    )
    for column, shape in enumerate(SHAPES):
        calls, replicas, queue = axes[:, column]
        for one in (each for each in runs if each.shape == shape):
            colour = "tab:blue" if one.scaled else "0.6"
            label = "autoscaled" if one.scaled else "fixed"
            if one.scaled:
                calls.hist(one.arrivals, bins=range(0, int(max(one.times)) + 5, 5), color=colour)
                replicas.step(one.times, one.warm, color="tab:green", lw=0.8, label="of them warm")
            replicas.step(one.times, one.wanted, color=colour, label=label)
            queue.step(one.times, one.queue, color=colour, label=label)
        calls.set(title=shape, ylabel="calls in 5 s")
        replicas.set(ylabel="replicas")
        queue.set(xlabel="seconds", ylabel="calls in the queue")
        replicas.legend(frameon=False)
        queue.legend(frameon=False)
    figure.savefig(file, dpi=110)


if __name__ == "__main__":
    main("scaling", measure, seconds=SECONDS)
