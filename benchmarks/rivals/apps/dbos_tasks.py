"""The job and the workflow as DBOS workflows, on the PostgreSQL in DATABASE_URL.

They start in the background of this process. A DBOS queue would add its polling interval.
"""

from __future__ import annotations

import os

from dbos import DBOS  # type: ignore[import-not-found]

from benchmarks.rivals.apps.client import STEPS, serve


@DBOS.workflow()  # type: ignore[untyped-decorator]
def job(value: int) -> int:
    return value + 1


@DBOS.step()  # type: ignore[untyped-decorator]
def increment(value: int) -> int:
    return value + 1


@DBOS.workflow()  # type: ignore[untyped-decorator]
def workflow(value: int) -> int:
    for _ in range(STEPS):
        value = increment(value)
    return value


if __name__ == "__main__":
    # Without a key for Conductor, DBOS connects to nothing but the database.
    DBOS(
        config={
            "name": "rivals",
            "system_database_url": os.environ["DATABASE_URL"],
            "enable_otlp": False,
            "log_level": "WARNING",
        }
    )
    DBOS.launch()
    serve(
        job=lambda value: DBOS.start_workflow(job, value).get_result,
        workflow=lambda value: DBOS.start_workflow(workflow, value).get_result,
    )
