"""The load on a job queue. Reads commands from standard input, and prints two numbers for each.

jobs SECONDS        each of four threads submits a batch of jobs, fetches their results, and
                    repeats that; prints jobs per second
workflows SECONDS   runs workflows, one at a time; prints the median in milliseconds
group COUNT         submits that many jobs as one group, and fetches all results; prints jobs per
                    second

The second number is the 99th percentile of the milliseconds from a submission to its result.
A job adds 1 to its input, and so does each step of a workflow. A wrong result ends the process.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from benchmarks.report import percentile

THREADS = 4
BATCH_SIZE = 75
STEPS = 10
RESULT_TIMEOUT_S = 60

#: Submits work with this input, and returns a function that waits for the result.
Submit = Callable[[int], Callable[[], object]]


def serve(
    *,
    job: Submit | None = None,
    workflow: Submit | None = None,
    group: Callable[[range], object] | None = None,
) -> None:
    # The threads last for all turns, because some clients have a connection for each thread.
    with ThreadPoolExecutor(THREADS) as threads:
        for line in sys.stdin:
            load, seconds = line.split()
            if load == "jobs":
                assert job is not None
                print(*run_jobs(job, float(seconds), threads), flush=True)
            elif load == "group":
                assert group is not None
                started = time.perf_counter()
                if group(range(count := int(seconds))) != [*range(1, count + 1)]:
                    raise RuntimeError("the group has wrong results")
                print(1000 * count / _ms_since(started), _ms_since(started), flush=True)
            else:
                assert workflow is not None
                print(*run_workflows(workflow, float(seconds)), flush=True)


def run_jobs(submit: Submit, seconds: float, threads: ThreadPoolExecutor) -> tuple[float, float]:
    """Return jobs per second and the p99 latency. The time runs until the last result."""

    def run_batches(thread: int) -> list[float]:
        values = range(thread * BATCH_SIZE, (thread + 1) * BATCH_SIZE)
        latencies = []
        while time.perf_counter() < started + seconds:
            pending = [(value, time.perf_counter(), submit(value)) for value in values]
            for value, submitted, result in pending:
                _check(result(), value + 1)
                latencies.append(_ms_since(submitted))
        return latencies

    started = time.perf_counter()
    latencies = [
        ms
        for thread_latencies in threads.map(run_batches, range(THREADS))
        for ms in thread_latencies
    ]
    return len(latencies) / (time.perf_counter() - started), percentile(latencies, 99)


def run_workflows(submit: Submit, seconds: float) -> tuple[float, float]:
    """Return the median and the 99th percentile of the durations."""
    durations: list[float] = []
    end = time.perf_counter() + seconds
    while (submitted := time.perf_counter()) < end:
        value = len(durations)
        _check(submit(value)(), value + STEPS)
        durations.append(_ms_since(submitted))
    return percentile(durations, 50), percentile(durations, 99)


def _ms_since(start: float) -> float:
    return (time.perf_counter() - start) * 1000


def _check(result: object, expected: int) -> None:
    if result != expected:
        raise RuntimeError(f"the result is {result!r}, not {expected}")
