"""Measures how many jobs are stored per second, with many concurrent submissions.

The floor is a bare writer to the same disk, which commits after each insert. `rivals` measures jobs
from submission to result.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from benchmarks.report import Report, at_least, main, percentile
from benchmarks.rig.local import LocalRig

TURNS = 5
#: Jobs to submit at once.
CONCURRENCY = 64
#: Target: a ratio to the bare writer's rate.
MIN_RATE_RATIO = 0.5


def measure(report: Report, *, seconds: float) -> None:
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as directory:
        submits(report, Path(directory), seconds)


def submits(report: Report, directory: Path, seconds: float) -> None:
    ours = []
    bare = []
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="process", preload=True)
        for turn in range(TURNS):
            bare.append(rate(rig.run("insert.py", directory / f"{turn}.db", seconds)))
            ours.append(rate(rig.run("submit.py", seconds, CONCURRENCY, env=rig.environment)))
    floor = percentile(bare, 50)
    report.add(
        f"jobs stored, {CONCURRENCY} submitted at a time",
        percentile(ours, 50),
        "per second",
        floor=floor,
        floor_is="bare writer with one insert a commit",
        target=at_least(MIN_RATE_RATIO * floor, f"{MIN_RATE_RATIO:g} of the writer"),
    )


def rate(summary: dict[str, float]) -> float:
    return summary["jobs"] / summary["seconds"]


if __name__ == "__main__":
    main("jobs", measure, seconds=5.0)
