"""Submits jobs of the function in FUNCTION, which is either the job or the workflow."""

from __future__ import annotations

import os
from collections.abc import Callable

import funker
from benchmarks.rivals.apps.client import RESULT_TIMEOUT_S, serve


def submit(value: int) -> Callable[[], object]:
    job = funker.submit(os.environ["FUNCTION"], value=value)
    return lambda: job.result(timeout=RESULT_TIMEOUT_S)


def run_group(values: range) -> object:
    return funker.function(os.environ["FUNCTION"]).submit_many(values).results()


if __name__ == "__main__":
    serve(job=submit, workflow=submit, group=run_group)
