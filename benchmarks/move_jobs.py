"""Measures whether the time to move a job to PostgreSQL grows with the number of jobs.

It runs the move of `funker up --move-jobs` from SQLite into a new database, with the jobs of
`stored-jobs`. PostgreSQL must be installed, and runs as an ordinary process.
"""

from __future__ import annotations

import os
import time
from contextlib import closing

from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.stored_jobs import fill, new_store
from funker.jobs.move import transfer
from funker.jobs.queue.store import Store

FEW = 10_000
MAX_RATIO = 1.3


def measure(report: Report, *, jobs: int) -> None:
    # The small moves surround the large one, in case the machine's load changes.
    before, many, *after = [_time_per_job(number) for number in (FEW, jobs, FEW, FEW)]
    floor = percentile([before, *after], 50)
    report.add(
        f"time to move each of {jobs:,} jobs",
        many,
        "ms",
        floor=floor,
        floor_is=f"each of {FEW:,}",
        target=at_most_times(MAX_RATIO, floor),
    )
    report.add("load average of the last minute", os.getloadavg()[0], "processes")


def _time_per_job(number: int) -> float:
    """Return the milliseconds for each job."""
    with (
        new_store("sqlite") as old,
        new_store("postgresql") as new,
        closing(Store(old)) as source,
        closing(Store(new)) as destination,
    ):
        fill(source, number, time.time())
        begun = time.perf_counter()
        if (moved := transfer.move(source, destination).jobs) != number:
            raise RuntimeError(f"{moved} of {number} jobs were moved")
        return 1000 * (time.perf_counter() - begun) / number


if __name__ == "__main__":
    main("move-jobs", measure, jobs=100_000)
