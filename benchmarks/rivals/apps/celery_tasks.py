"""The job as a Celery task, and the workflow as a chain. Redis is broker and result backend."""

from __future__ import annotations

import os
from collections.abc import Callable

from celery import Celery, chain, group  # type: ignore[import-not-found]

from benchmarks.rivals.apps.client import RESULT_TIMEOUT_S, STEPS, serve

URL = f"redis+socket://{os.environ['REDIS_SOCKET']}"
app = Celery("rivals", broker=URL, backend=URL)


@app.task(name="increment")  # type: ignore[untyped-decorator]
def increment(value: int) -> int:
    return value + 1


def submit_job(value: int) -> Callable[[], object]:
    result = increment.delay(value)
    return lambda: result.get(timeout=RESULT_TIMEOUT_S)


def submit_workflow(value: int) -> Callable[[], object]:
    result = chain(increment.s() for _ in range(STEPS)).delay(value)
    return lambda: result.get(timeout=RESULT_TIMEOUT_S)


def run_group(values: range) -> object:
    return group(increment.s(value) for value in values).delay().get()


if __name__ == "__main__":
    serve(job=submit_job, workflow=submit_workflow, group=run_group)
