"""Simulates job steps in the store, with handlers that crash, repeat requests and resume late."""

from __future__ import annotations

import json
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.jobs.queue import journal, step_rows, steps
from funker.jobs.queue.children import child_waits
from funker.jobs.queue.store import Job, NewJob, State, Store, Transition
from funker.protocol.messages import JSON, PAUSE, Error, Result
from funker.protocol.retry_policy import REPLICA_LOST_MAX_ATTEMPTS
from tests.due_jobs import due_jobs
from tests.job_stores import new_store

NAMES = [f"step {number}" for number in range(8)]


def handler(store: Store, job: Job, now: float, run: str, ran: Counter) -> Iterator[Result | None]:
    """Take the steps, with a sleep among them. May be interrupted wherever it yields."""
    rng = random.Random(run)

    def copies() -> range:
        """A request whose ticket's connection fails is executed again, through the router."""
        return range(rng.choice([1, 1, 2]))

    for number, name in enumerate(NAMES):
        more = {"kind": "sleep", "until": 60} if number == 4 else {}
        for is_repeated in copies():
            if is_repeated:
                yield None
            present = store.locked(job.id)
            if (present.state, present.attempt) != (State.RUNNING, job.attempt):
                return  # as `step_requests.HandlerRequest` says
            step = steps.begin(store, present, now, name=name, run=run, **more)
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
    rng, store, ran, now = random.Random(seed), new_store(tmp_path / "jobs.db"), Counter(), 0.0
    with store.transaction():
        ids, calls, abandoned = store.add([NewJob("order")] * 12, now), {}, []
        while calls or store.next_due() or due_jobs(store, now, limit=1):
            now += 5
            for job in store.begin([each.id for each in due_jobs(store, now, limit=4)], now, {}):
                calls[job] = handler(store, job, now, str(rng.random()), ran)
            if abandoned and rng.random() < 0.1:
                next(rng.choice(abandoned), None)
            if calls:
                job = rng.choice([*calls])
                is_lost = rng.random() < 0.04
                outcome = (
                    Error(code="replica_lost", message="gone") if is_lost else next(calls[job])
                )
                if outcome is not None:
                    abandoned += [calls.pop(job)] * is_lost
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


@pytest.mark.parametrize("seed", range(10))
def test_a_parent_resumes_exactly_when_a_wait_can_end(seed: int, tmp_path: Path) -> None:
    """Children end before, during and after the call that suspends their parent."""
    rng, store = random.Random(seed), new_store(tmp_path / "jobs.db")
    with store.transaction():
        for _ in range(20):
            _simulate_parent(store, rng)
    store.close()


def _simulate_parent(store: Store, rng: random.Random) -> None:
    now = 0.0
    (parent,) = store.begin(store.add([NewJob("whole")], now), now, {})
    ids = store.add([NewJob("part", parent="1d" * 16)] * rng.randint(1, 8), now)
    running = store.begin(ids, now, {})
    reached = [journal.Reached(id, "child", 0, child=id) for id in ids]
    journal.update(store, parent, now, "a", [], [*reached, journal.Reached("go", "wait", 0, "9d")])
    #: By name, whether each outcome that the handler hasn't seen is a success.
    unseen: dict[str, bool] = {}
    open_names, sequence = [*ids, "go"], 0

    def next_event() -> None:
        nonlocal now
        now += 1
        if not running or rng.random() < 0.05:
            steps.complete(store, store.get(parent.id), now, name="go", content_type=JSON, body=b"")
            unseen["go"] = True
            return
        child = running.pop(rng.randrange(len(running)))
        state = rng.choice([*[State.DONE] * 4, State.DEAD, State.LOST, State.CANCELLED])
        store.end(child, Transition(state, answer=b"1", answer_type=JSON), now)
        unseen[child.id] = state == State.DONE
        if state == State.DONE and rng.random() < 0.3:
            store.remove([child.id])

    def can_end(name: str) -> bool:
        group = groups[name]
        siblings = {other for other in groups if groups[other] == group}
        has_failed = group.startswith("all_or_failure") and not unseen[name]
        return group != "none" and (not group or has_failed or siblings <= unseen.keys())

    while "go" in open_names:
        kinds = ["", "none", "all:0", "all:0", "all:1", "all_or_failure:2", "all_or_failure:2"]
        groups = {name: "" if name == "go" else rng.choice(kinds) for name in open_names}
        extension = json.dumps({"version": 1, "groups": [*groups.values()]})
        body = "\n".join([*groups, f"\t{extension}"]).encode()
        while rng.random() < 0.4:
            next_event()
        pause = Result(id=parent.id, content_type=PAUSE, body=body)
        store.end(parent, steps.after_call(store, parent, pause, now), now)
        while not any(map(can_end, unseen)):
            assert store.get(parent.id).due_at > now + 86400, "it resumes in vain"
            next_event()
        due_at = store.get(parent.id).due_at
        assert due_at <= now + len(ids) * child_waits.DELAY_PER_OPEN_CHILD_S, "a wake-up is lost"
        now = max(now, due_at)
        (parent,) = store.begin([parent.id], now, {})
        journal.load_page(store, parent, now, "a", "")
        news = step_rows.news(store, parent.id)
        assert {step.name: step.state == State.DONE for step in news} == unseen
        for step in news:
            sequence += 1
            step_rows.record_seen(store, parent.id, step.name, sequence)
            open_names.remove(step.name)
        unseen.clear()
