"""The job for RQ. With the argument `worker`, runs a worker instead of the client."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable

from redis import Redis  # type: ignore[import-not-found]
from rq import Queue, Worker  # type: ignore[import-not-found]

from benchmarks.rivals.apps.client import RESULT_TIMEOUT_S, serve

MODULE = "benchmarks.rivals.apps.rq_tasks"
queue = Queue(connection=Redis(unix_socket_path=os.environ["REDIS_SOCKET"], socket_timeout=None))


def increment(value: int) -> int:
    return value + 1


def submit(value: int) -> Callable[[], object]:
    job = queue.enqueue(f"{MODULE}.increment", value)
    return lambda: job.latest_result(timeout=RESULT_TIMEOUT_S).return_value


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        importlib.import_module(MODULE)  # before the forks, as RQ's manual recommends
        Worker([queue], connection=queue.connection).work(logging_level="WARNING")
    else:
        serve(job=submit)
