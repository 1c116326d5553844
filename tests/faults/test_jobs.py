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

from funker.client.call_encoding import decode_value, encode_value
from funker.client.transport.base import invoke
from funker.spec import Triggers
from tests.effort import by_tier
from tests.faults import ledger, plans
from tests.faults.checker import check_ticks
from tests.faults.ground import Ground
from tests.faults.local_ground import LocalGround
from tests.faults.test_campaign import campaign
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds of load, and of the longest jobs. For a thorough run by hand, set `LONG` to 120.
SECONDS = by_tier(8.0, release=20.0)
LONG = float(os.environ.get("FUNKER_FAULT_LONG_S", "6"))
#: Seconds between two scheduled runs. `funker.jobs` lists at most 1000 jobs at a time.
EVERY = 2


@pytest.fixture
def place(request: pytest.FixtureRequest) -> Iterator[Ground]:
    """A local backend. With FUNKER_FAULT_STORE=postgresql, the jobs are in a database."""
    if os.environ.get("FUNKER_FAULT_STORE") != "postgresql":
        yield request.getfixturevalue("local")
        return
    ground = LocalGround(request.getfixturevalue("postgres"))
    try:
        yield ground
    finally:
        ground.close()


def test_each_job_event_and_tick_has_its_run_whoever_is_killed(
    place: Ground, seed: int, say: Callable[[str], None]
) -> None:
    with ticking(place, f"tick-{seed}"):
        campaign(place, partial(plans.promises, longest=LONG), seed, SECONDS, say)
    check_ticket_use(place, say)


def check_ticket_use(ground: Ground, say: Callable[[str], None]) -> None:
    """Check that at least half of the requests that may use a ticket have used one."""
    requests = ground.ledger().requested
    ticketed = sum(request.used_ticket for request in requests)
    say(f"{ticketed} of {len(requests)} requests used a ticket")
    assert 2 * ticketed >= len(requests) > 0


@contextlib.contextmanager
def ticking(ground: Ground, name: str) -> Iterator[None]:
    """Run a function on a schedule during the block, then check that each tick had one run."""
    place = ground.directory / name
    place.mkdir()
    (place / ledger.RUNS).touch()
    schedule = Triggers(schedule=f"@every {EVERY}s", missed="all")
    ground.deploy(name, ledger=place, isolation="process", replicas=1, triggers=schedule)
    try:
        yield
        over, last = time.time(), None
        give_up = time.monotonic() + WAIT_TIMEOUT_S
        while last is None:
            assert time.monotonic() < give_up, "the schedule doesn't catch up"
            threading.Event().wait(0.2)
            jobs = sorted(jobs_of(ground, name), key=lambda job: str(job["source"]))
            ended = [job for job in jobs if job["ended_at"] and at(job["created_at"]) > over]
            last = ended[0] if ended else None
    finally:
        ground.backend.remove(name)
    jobs = jobs[: jobs.index(last) + 1]
    runs = [run for run in ledger.read(place).started if run.at <= at(last["ended_at"])]
    assert check_ticks(jobs, runs, EVERY) == []


def jobs_of(ground: Ground, function: str) -> list[dict[str, Any]]:
    content_type, body = encode_value({"do": "ls", "function": function, "limit": 1000})
    with ground.backend.transport() as transport:
        answer = invoke(transport, "funker.jobs", body, content_type, deadline=WAIT_TIMEOUT_S)
    found: list[dict[str, Any]] = decode_value(answer.content_type, answer.body or b"")
    return found


def at(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
