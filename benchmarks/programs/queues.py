"""Runs the function `add` as jobs of RQ or of Celery, on the Redis in REDIS_URL.

    queues.py rq|celery JOBS

Submits the jobs, waits until all results are stored, and prints {"jobs", "seconds"}. The workers of
RQ and Celery import this module, too.
"""

from __future__ import annotations

import json
import os
import sys
import time

# Packages in the benchmark's own virtual environment, and a file beside this module.
from celery import Celery, group  # type: ignore[import-not-found]
from handler import handle  # type: ignore[import-not-found]
from redis import Redis  # type: ignore[import-not-found]
from rq import Queue  # type: ignore[import-not-found]

URL = os.environ["REDIS_URL"]
THERE = URL.replace("unix://", "redis+socket://")  # Celery's spelling of URL
app = Celery("queues", broker=THERE, backend=THERE)
add = app.task(handle, name="add")


def rq(jobs: int) -> None:
    queue = Queue(connection=Redis.from_url(URL))
    calls = [
        Queue.prepare_data(handle, kwargs={"x": number, "y": number}) for number in range(jobs)
    ]
    queue.enqueue_many(calls)
    done = queue.finished_job_registry
    while done.get_job_count(cleanup=False) < jobs:
        if queue.failed_job_registry.get_job_count(cleanup=False):
            raise RuntimeError("a job has failed")
        time.sleep(0.02)
    for id in done.get_job_ids(cleanup=False):
        done.remove(id)


def celery(jobs: int) -> None:
    results = group(add.s(x=number, y=number) for number in range(jobs)).apply_async()
    results.get()


if __name__ == "__main__":
    began = time.monotonic()
    number = int(sys.argv[2])
    {"rq": rq, "celery": celery}[sys.argv[1]](number)
    print(json.dumps({"jobs": number, "seconds": time.monotonic() - began}))
