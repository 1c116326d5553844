"""Each accepted job, event and scheduled run happens, even if processes are killed."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from typing import Any

import pytest

from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.protocol.values import decode_value
from funker.spec import Triggers
from tests.faults import ledger, plans
from tests.faults.harness import Harness
from tests.faults.judge.operations import check_schedule
from tests.faults.local_harness import LocalHarness
from tests.faults.test_campaign import campaign
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds of load in which the job service is both down and killed with the default seed.
SECONDS = 28.0
#: Seconds of the longest jobs. For a thorough run by hand, set 120.
LONG_S = float(os.environ.get("FUNKER_FAULT_LONG_S", "6"))
#: Seconds between two scheduled runs. `funker.jobs` lists at most 1000 jobs at a time.
SCHEDULE_INTERVAL_S = 2


@pytest.fixture
def job_harness(request: pytest.FixtureRequest) -> Iterator[Harness]:
    """A local backend. With FUNKER_FAULT_STORE=postgresql, the jobs are in a database."""
    if os.environ.get("FUNKER_FAULT_STORE") != "postgresql":
        yield request.getfixturevalue("local")
        return
    harness = LocalHarness(request.getfixturevalue("postgres"))
    try:
        yield harness
    finally:
        harness.close()


def test_each_job_event_and_scheduled_run_happens_while_processes_are_killed(
    job_harness: Harness, seed: int, log: Callable[[str], None]
) -> None:
    with scheduled_function(job_harness, f"tick-{seed}"):
        campaign(job_harness, partial(plans.jobs_and_events, longest=LONG_S), seed, SECONDS, log)
    check_ticket_use(job_harness, log)


def check_ticket_use(harness: Harness, log: Callable[[str], None]) -> None:
    """Check that at least half of the requests that may use a ticket have used one."""
    requests = harness.ledger().job_requests
    ticketed = sum(request.used_ticket for request in requests)
    log(f"{ticketed} of {len(requests)} requests used a ticket")
    assert 2 * ticketed >= len(requests) > 0


@contextlib.contextmanager
def scheduled_function(harness: Harness, name: str) -> Iterator[None]:
    """Run a function on a schedule during the block, then check that each tick had one run."""
    directory = harness.directory / name
    directory.mkdir()
    (directory / ledger.RUNS).touch()
    schedule = Triggers(schedule=f"@every {SCHEDULE_INTERVAL_S}s", missed="all")
    harness.deploy(
        name, ledger=directory, isolation="process", preload=True, replicas=1, triggers=schedule
    )
    try:
        yield
        load_ended_at, last = time.time(), None
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while last is None:
            assert time.monotonic() < deadline, "the schedule doesn't catch up"
            threading.Event().wait(0.2)
            jobs = sorted(jobs_of(harness, name), key=lambda job: str(job["source"]))
            ended = [
                job for job in jobs if job["ended_at"] and at(job["created_at"]) > load_ended_at
            ]
            last = ended[0] if ended else None
    finally:
        harness.backend.remove(name)
    jobs = jobs[: jobs.index(last) + 1]
    ended_by = at(last["ended_at"]) + 0.001  # rounded down to milliseconds, and a run takes less
    runs = [run for run in ledger.read(directory).runs if run.at <= ended_by]
    assert check_schedule(jobs, runs, SCHEDULE_INTERVAL_S) == []


def jobs_of(harness: Harness, function: str) -> list[dict[str, Any]]:
    content_type, body = encode_value({"do": "ls", "function": function, "limit": 1000})
    with harness.backend.transport() as transport:
        result = invoke(transport, "funker.jobs", body, content_type, deadline=WAIT_TIMEOUT_S)
    jobs: list[dict[str, Any]] = decode_value(result.content_type, result.body or b"")
    return jobs


def at(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
