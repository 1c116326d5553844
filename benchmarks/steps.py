"""Measures the CPU time of a job step, compared with a complete job, and of sleeping jobs.

The time is summed over all processes of a controller on this machine, with `isolation: process`.
"""

from __future__ import annotations

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.report import Report, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds

HANDLER = """
import funker

def handle(steps=0, sleep=0):
    for number in range(steps):
        funker.step(str(number), int)
    if sleep:
        funker.sleep(sleep)
"""
TURNS = 5
JOBS = 100
STEPS = 10
#: Seconds for which sleeping jobs are watched in a turn.
IDLE_S = 10


def measure(report: Report, *, sleepers: int) -> None:
    with tempfile.TemporaryDirectory() as source, LocalRig() as rig:
        Path(source, "handler.py").write_text(HANDLER)
        rig.function("order", replicas=1, source=Path(source), isolation="process", preload=True)

        def submit(jobs: int, **value: Any) -> float:
            """Return the milliseconds of CPU time for a job, until it ends or sleeps."""
            before = _busy_ms(rig)
            job = {"do": "submit", "function": "order", "value": value}
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(lambda _: rig.request_jobs(**job), range(jobs)))
            while rig.request_jobs(do="ls", state="running", limit=1) or _is_due(rig):
                time.sleep(0.05)
            return (_busy_ms(rig) - before) / jobs

        turns = [(submit(JOBS), submit(JOBS, steps=STEPS)) for _ in range(TURNS)]
        plain, with_steps = (percentile(each, 50) for each in zip(*turns, strict=True))
        assert rig.request_jobs(do="count")["done"] == 2 * TURNS * JOBS
        report.add(
            "CPU time for a step",
            (with_steps - plain) / STEPS,
            "ms",
            floor=plain,
            floor_is="a job without steps",
        )
        floor = _idle_ms(rig)
        submit(sleepers, sleep="1d")
        report.add(
            f"CPU time in a second, while {sleepers} jobs sleep",
            _idle_ms(rig),
            "ms",
            floor=floor,
            floor_is="none sleeps",
        )


def _is_due(rig: LocalRig) -> bool:
    return any(not job["says"] for job in rig.request_jobs(do="ls", state="waiting", limit=1))


def _idle_ms(rig: LocalRig) -> float:
    """Return the median turn: at first, the history of the calls is still being written."""
    turns = []
    for _ in range(TURNS):
        before = _busy_ms(rig)
        time.sleep(IDLE_S)
        turns.append((_busy_ms(rig) - before) / IDLE_S)
    return percentile(turns, 50)


def _busy_ms(rig: LocalRig) -> float:
    """Return the CPU time of the controller and the replicas, with their ended children."""
    return 1000 * cpu_seconds(rig.agent_pid)


if __name__ == "__main__":
    main("steps", measure, sleepers=10_000)
