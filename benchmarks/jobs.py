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
AT_ONCE = 64
#: Target: a share of the bare writer's pace.
OF_THE_WRITER = 0.5


def measure(report: Report, *, seconds: float) -> None:
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as place:
        submits(report, Path(place), seconds)


def submits(report: Report, place: Path, seconds: float) -> None:
    ours = []
    bare = []
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="process")
        for turn in range(TURNS):
            bare.append(rate(rig.run("insert.py", place / f"{turn}.db", seconds)))
            ours.append(rate(rig.run("submit.py", seconds, AT_ONCE, env=rig.environment)))
    floor = percentile(bare, 50)
    report.add(
        f"jobs stored, {AT_ONCE} submitted at a time",
        percentile(ours, 50),
        "per second",
        floor=floor,
        floor_is="bare writer with one insert a commit",
        target=at_least(OF_THE_WRITER * floor, f"{OF_THE_WRITER:g} of the writer"),
    )


def rate(told: dict[str, float]) -> float:
    return told["jobs"] / told["seconds"]


if __name__ == "__main__":
    main("jobs", measure, seconds=5.0)
