"""Simulates job steps in the store, with handlers that crash, repeat requests and resume late."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.jobs.queue import steps
from funker.jobs.queue.store import Job, NewJob, State, Store
from funker.protocol.messages import JSON, PAUSE, Error, Result
from funker.protocol.retry_policy import REPLICA_LOST_MAX_ATTEMPTS

NAMES = [f"step {number}" for number in range(8)]


def handler(store: Store, job: Job, now: float, run: str, ran: Counter) -> Iterator[Result | None]:
    """Take the steps, with a sleep among them. May be interrupted wherever it yields."""
    chance = random.Random(run)

    def copies() -> range:
        """A request whose ticket's connection fails is executed again, through the router."""
        return range(chance.choice([1, 1, 2]))

    for passed, name in enumerate(NAMES):
        more = {"kind": "sleep", "until": 60} if passed == 4 else {}
        for is_repeated in copies():
            if is_repeated:
                yield None
            present = store.locked(job.id)
            if (present.state, present.attempt) != (State.RUNNING, job.attempt):
                return  # as `step_requests.HandlerRequest` says
            step = steps.begin(store, present, now, name=name, run=run, passed=passed, **more)
        if step.state == State.WAITING:
            yield Result(id=job.id, content_type=PAUSE, body=name.encode())
        if step.state == State.RUNNING:
            yield None
            ran[job.id, name] += 1
            yield None
            for _ in copies():
                steps.complete(store, present, now, name=name, content_type=JSON, body=b"1")
                yield None
    yield Result(id=job.id, body=b"1")


@pytest.mark.parametrize("seed", range(5))
def test_no_step_runs_twice_and_each_job_ends_or_names_its_step(seed: int, tmp_path: Path) -> None:
    chance, store, ran, now = random.Random(seed), Store(str(tmp_path / "jobs.db")), Counter(), 0.0
    with store.transaction():
        ids, calls, given_up = store.add([NewJob("order")] * 12, now), {}, []
        while calls or store.next_due() or store.due(now, limit=1, saturated=()):
            now += 5
            for job in store.begin(
                [each.id for each in store.due(now, limit=4, saturated=())], now, {}
            ):
                calls[job] = handler(store, job, now, str(chance.random()), ran)
            if given_up and chance.random() < 0.1:
                next(chance.choice(given_up), None)
            if calls:
                job = chance.choice([*calls])
                is_lost = chance.random() < 0.04
                outcome = (
                    Error(code="replica_lost", message="gone") if is_lost else next(calls[job])
                )
                if outcome is not None:
                    given_up += [calls.pop(job)] * is_lost
                    store.end(job, steps.after_call(store, job, outcome, now), now)
        ended = [store.get(id) for id in ids]
    store.close()
    assert max(ran.values()) == 1
    assert {job.state for job in ended} == {State.DONE, State.LOST}
    for job in ended:
        done = sum(id == job.id for id, _ in ran)
        if job.state == State.DONE:
            assert done == len(NAMES) - 1
        else:  # before its first step, a job is like any other
            keeps_crashing = job.failures >= REPLICA_LOST_MAX_ATTEMPTS
            assert "may have run" in job.error or done == 0 or keeps_crashing
