"""The load on a job queue. Reads commands from standard input, and prints a number for each.

jobs N        four threads submit N jobs, then fetch the results; prints jobs per second
workflows N   runs N workflows, one at a time; prints the median in milliseconds

A job adds 1 to its input, and so does each step of a workflow. A wrong result ends the process.
"""

from __future__ import annotations

import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

THREADS = 4
STEPS = 10
RESULT_TIMEOUT_S = 60

#: Submits work with this input, and returns a function that waits for the result.
Submit = Callable[[int], Callable[[], object]]


def serve(*, job: Submit, workflow: Submit | None = None) -> None:
    # The threads last for all turns, because some clients have a connection for each thread.
    with ThreadPoolExecutor(THREADS) as threads:
        for line in sys.stdin:
            load, count = line.split()
            if load == "jobs":
                print(jobs_per_second(job, int(count), threads), flush=True)
            else:
                assert workflow is not None
                print(workflow_ms(workflow, int(count)), flush=True)


def jobs_per_second(submit: Submit, count: int, threads: ThreadPoolExecutor) -> float:
    def run_share(first: int) -> None:
        pending = {value: submit(value) for value in range(first, count, THREADS)}
        for value, result in pending.items():
            _check(result(), value + 1)

    started = time.perf_counter()
    list(threads.map(run_share, range(THREADS)))
    return count / (time.perf_counter() - started)


def workflow_ms(submit: Submit, count: int) -> float:
    durations = []
    for value in range(count):
        started = time.perf_counter()
        _check(submit(value)(), value + STEPS)
        durations.append((time.perf_counter() - started) * 1000)
    return statistics.median(durations)


def _check(result: object, expected: int) -> None:
    if result != expected:
        raise RuntimeError(f"the result is {result!r}, not {expected}")
