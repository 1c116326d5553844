"""Measures a replica's resource usage with `isolation: process`, by slots and after many calls.

slots       RSS and PSS of an idle replica with 1, 4 and 16 slots, summed over its processes
calls       a replica before and after 100,000 calls: memory, descriptors, processes, directories

With --backend local, replicas are processes on this machine.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from benchmarks.report import Report, at_least, at_most, main
from benchmarks.rig import Rig
from benchmarks.rig.load import Load
from benchmarks.rig.local import LocalRig

SLOTS = (1, 4, 16)
#: Calls of one replica, calls before the first measurement, and callers at once.
CALLS, WARM_UP, CALLERS = 100_000, 2_000, 8
#: Timeout of the load, enough for 50 calls per second.
CALLS_S = CALLS / 50
#: Seconds for a replica to park all its processes.
SETTLE_S = 2.0
#: MB that memory may grow by, because the allocator keeps some.
GROWTH_MB = 2.0

#: Measures the only replica of the function with this name.
ReadUsage = Callable[[str], dict[str, float]]


def measure(report: Report, *, backend: str, calls: int) -> None:
    if backend == "local":
        locally(report, calls)
    else:
        on_swarm(report, calls)


def on_swarm(report: Report, calls: int) -> None:
    with Rig() as rig:
        router = rig.router("router")

        def read_usage(name: str) -> dict[str, float]:
            time.sleep(SETTLE_S)
            (replica,) = rig.containers(name)
            command = ["python3", "/app/usage.py", "1"]
            output: Any = replica.exec_run(command).output
            usage: dict[str, float] = json.loads(output)
            return usage

        def load(name: str, number: int) -> Load:
            arguments = (rig.full_name(name), CALLERS, CALLS_S, number)
            return Load(**rig.run("load.py", *arguments, router=router))

        def function(name: str, slots: int) -> None:
            rig.function(
                name, replicas=1, router=router, isolation="process", preload=True, slots=slots
            )

        compare(report, function, load, read_usage, rig.scale, calls)


def locally(report: Report, calls: int) -> None:
    with LocalRig() as rig:

        def read_usage(name: str) -> dict[str, float]:
            time.sleep(SETTLE_S)
            usage: dict[str, float] = rig.run("usage.py", rig.idle(name).pid)
            return usage

        def load(name: str, number: int) -> Load:
            summary = rig.run("load.py", name, CALLERS, CALLS_S, number, env=rig.environment)
            return Load(**summary)

        def function(name: str, slots: int) -> None:
            rig.function(name, replicas=1, isolation="process", preload=True, slots=slots)

        compare(report, function, load, read_usage, rig.scale, calls)


def compare(
    report: Report,
    function: Callable[[str, int], None],
    load: Callable[[str, int], Load],
    read_usage: ReadUsage,
    scale: Callable[[str, int], Any],
    calls: int,
) -> None:
    for slots in SLOTS:
        name = f"slots-{slots}"
        function(name, slots)
        load(name, 1)  # a result shows that the replica is up
        usage = read_usage(name)
        what = f"idle replica with {slots} slot{'s' * (slots > 1)}"
        report.add(f"{what}, PSS", usage["pss"], "MB")
        report.add(f"{what}, RSS (shared pages once for each process)", usage["rss"], "MB")
        report.add(f"{what}, processes", usage["processes"], "processes")
        if slots != SLOTS[1]:
            scale(name, 0)
    after_many(report, f"slots-{SLOTS[1]}", load, read_usage, calls)


def after_many(
    report: Report, name: str, load: Callable[[str, int], Load], read_usage: ReadUsage, calls: int
) -> None:
    load(name, WARM_UP)
    before = read_usage(name)
    done = load(name, calls)
    after = read_usage(name)
    report.add(
        "correct results", len(done.results), "calls", target=at_least(calls, "all of the calls")
    )
    report.add("results", len(done.results) / (max(done.results) - done.began), "per second")
    units = {"pss": "MB", "rss": "MB"}
    for what, first in before.items():
        slack = GROWTH_MB if what in units else 0
        report.add(
            f"{what} after {calls} calls on one replica",
            after[what],
            units.get(what, what),
            floor=first,
            floor_is="before them",
            target=at_most(first + slack, f"the first figure + {slack:g}"),
        )


if __name__ == "__main__":
    main("memory", measure, backend=("swarm", "local"), calls=CALLS)
