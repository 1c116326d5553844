"""Measures a group of small jobs beside Celery's `group`, and how its time grows with its size.

Funker has `isolation: none`, and Celery has Redis with fsync, as in `benchmarks.rivals.jobs`.
"""

from __future__ import annotations

import sys
from pathlib import Path

from benchmarks.report import Report, at_least_times, at_most_times, main
from benchmarks.rig.local import LocalRig
from benchmarks.rivals.jobs import JOB_HANDLER, _celery, _client

WARM_UP_JOBS = 200
MIN_RATE_RATIO = 2.0
MAX_TIME_RATIO = 12.0


def measure(report: Report, *, jobs: int) -> None:
    with _celery() as celery:
        celery.measure("group", WARM_UP_JOBS)
        floor = celery.measure("group", jobs).value
    with LocalRig() as rig:
        rig.deploy("work", JOB_HANDLER, "--isolation=none")
        environment = {**rig.user_environment, "FUNCTION": "work"}
        with _client(Path(sys.executable), "funker", environment) as funker:
            funker.measure("group", WARM_UP_JOBS)
            rate = funker.measure("group", jobs).value
            report.add(
                f"a group of {jobs} jobs",
                rate,
                "per second",
                floor=floor,
                floor_is="Celery",
                target=at_least_times(MIN_RATE_RATIO, floor),
            )
            seconds = 10 * jobs / funker.measure("group", 10 * jobs).value
    report.add(
        f"a group of {10 * jobs} jobs",
        seconds,
        "s",
        floor=jobs / rate,
        floor_is=f"one of {jobs}",
        target=at_most_times(MAX_TIME_RATIO, jobs / rate),
    )


if __name__ == "__main__":
    main("groups", measure, jobs=10_000)
