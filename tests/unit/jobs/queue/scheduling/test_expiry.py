"""Deadlines and priorities apply to a job wherever it waits."""

import json

import pytest

from funker.jobs.queue.scheduling import expiry, rounds
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import NewJob, State, Transition
from funker.telemetry.job_backlog import JobCapacity

NOW = 1_800_000_000.0
DEADLINE = NOW + 10
JOB = NewJob("add", expires_at=DEADLINE, callback="note")


def begin(store, now, slots=9, **options):
    return rounds.begin(store, Selection({"add": JobCapacity(slots)}, []), {}, now, **options)


def after_a_call(transition):
    def add(store, new):
        (job,) = store.begin(store.add([new], NOW), NOW, {})
        store.end(job, transition, NOW)
        return job.id

    return add


def behind_a_key(store, new):
    keyed = new._replace(share="acme", at_once=1)
    store.add([keyed._replace(expires_at=None)], NOW)
    begin(store, NOW)
    return store.add([keyed], NOW)[0]


WAITS = {
    "backlog": lambda store, new: store.add([new], NOW)[0],
    "delay": lambda store, new: store.add([new._replace(due_at=NOW + 999)], NOW)[0],
    "concurrency key": behind_a_key,
    "backoff": after_a_call(Transition(State.WAITING, due_at=NOW + 5, failures=1)),
    "sleep": after_a_call(Transition(State.WAITING, due_at=DEADLINE, is_paused=True)),
    "signal": after_a_call(Transition(State.WAITING, DEADLINE, is_paused=True, awaits="paid")),
}


@pytest.mark.parametrize("wait", WAITS)
def test_a_job_fails_at_its_deadline_and_has_its_callback(store, wait):
    id = WAITS[wait](store, JOB)
    assert begin(store, DEADLINE - 1, slots=0).expired == []
    ended = begin(store, DEADLINE)
    assert (ended.expired, ended.started) == ([id], [])
    assert (store.get(id).state, store.get(id).ended_at) == (State.DEAD, DEADLINE)
    (callback,) = store.ls(function="note", body_prefix_bytes=999)
    assert json.loads(callback.body)["failure"]["code"] == "deadline_exceeded"
    store.restart([id], DEADLINE + 1)
    assert begin(store, DEADLINE + 1).expired == []


@pytest.mark.parametrize("wait", WAITS)
def test_a_job_with_a_higher_priority_is_next_once_its_wait_is_over(store, wait):
    id = WAITS[wait](store, NewJob("add", priority=1))
    store.add([NewJob("add")] * 3, NOW - 1)
    for job in store.running([*store.claim_running()]):
        store.end(job, Transition(State.DONE), NOW)
    assert [job.id for job in begin(store, NOW + 1000, slots=1).started] == [id]


def test_no_expired_job_starts_however_many_there_are(store):
    store.add([NewJob("add", expires_at=DEADLINE)] * (expiry.EXPIRY_BATCH_SIZE + 5), NOW)
    alive = store.add([NewJob("add")], NOW + 1)
    first, second, third = (begin(store, DEADLINE, 2, may_skip_expiry=True) for _ in range(3))
    assert (first.next_at, second.next_at) == (DEADLINE, DEADLINE)
    assert [
        job.id for round_result in (first, second, third) for job in round_result.started
    ] == alive


def test_an_expired_job_frees_its_concurrency_key(store):
    keyed = NewJob("add", share="acme", at_once=1)
    store.add([keyed._replace(expires_at=DEADLINE)], NOW)
    second = store.add([keyed], NOW + 1)
    begin(store, NOW + 1, slots=0)
    assert [job.id for job in begin(store, DEADLINE).started] == second
