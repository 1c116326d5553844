"""Fair scheduling across concurrency keys, and debouncing, on SQLite and PostgreSQL."""

from __future__ import annotations

import pytest

from funker.jobs.queue import step_rows
from funker.jobs.queue.store import NewJob, State, Store, Transition
from tests.due_jobs import due_jobs
from tests.unit.jobs.queue.test_store import NOW, begin_due


def test_a_thousand_jobs_of_one_concurrency_key_do_not_delay_another_key(store: Store) -> None:
    store.add([NewJob("report", share="big", at_once=2)] * 1000, NOW)
    store.add([NewJob("report", share="small", at_once=2), NewJob("report")], NOW + 1)
    first = begin_due(store, NOW + 1) + begin_due(store, NOW + 1)  # each poll admits 1000 jobs
    assert sorted(job.share for job in first) == ["", "big", "big", "small"]
    assert begin_due(store, NOW + 2) == []
    assert store.next_due() is None  # held jobs wake nobody


def test_a_job_that_ends_sleeps_or_is_cancelled_frees_its_concurrency_slot(store: Store) -> None:
    ids = store.add(
        [NewJob("report", share="big", at_once=1, due_at=NOW - 9 + n) for n in range(4)], NOW
    )
    for id, ended in zip(
        ids, (Transition(State.DONE), Transition(State.WAITING, NOW + 60)), strict=False
    ):
        (job,) = begin_due(store)
        assert job.id == id
        store.end(job, ended, NOW)
    store.cancel(ids[2], NOW)
    assert [job.id for job in begin_due(store)] == [ids[3]]
    assert begin_due(store, NOW + 60) == []  # the sleeping job must be admitted again


def test_a_debounced_job_replaces_only_the_callers_jobs_that_have_not_begun(store: Store) -> None:
    job = NewJob("index", debounce="page 1")
    ids = store.add([job], NOW)
    begin_due(store)
    ids += store.add([job, job._replace(caller="ann"), job._replace(debounce="2"), job], NOW)
    states = [store.get(id).state for id in ids]
    assert states == ["running", "cancelled", "waiting", "waiting", "waiting"]


#: How a call ends, the kind of the step that then waits, and whether a successor replaces the job.
ENDS = {
    "retry": (Transition(State.WAITING, NOW + 60, failures=1), "", True),
    "retry of a step": (Transition(State.WAITING, NOW + 60, is_paused=True), "step", True),
    "sleep": (Transition(State.WAITING, NOW + 60, is_paused=True), "sleep", False),
    "success": (Transition(State.DONE), "", False),
    "final failure": (Transition(State.DEAD), "", False),
}
DEBOUNCED = NewJob("save", debounce="customer")


def end(store, job, ended, step_kind=""):
    if step_kind:
        step = step_rows.Step(job.id, "write", step_kind, failures=int(step_kind == "step"))
        step_rows.put(store, None, step)
    store.end(job, store.unless_superseded(job, ended), NOW)


@pytest.mark.parametrize("successor_arrives", ["during the call", "after the call", "never"])
def test_a_debounced_job_is_not_retried_once_it_has_a_successor(store, successor_arrives):
    for name, (ended, step_kind, is_replaced) in ENDS.items():
        new = DEBOUNCED._replace(debounce=name)
        (job,) = store.begin(store.add([new], NOW), NOW, {})
        store.add([new._replace(caller="ann"), new._replace(function="other")], NOW)
        if successor_arrives == "during the call":
            store.add([new], NOW)
        end(store, job, ended, step_kind)
        if successor_arrives == "after the call":
            store.add([new], NOW)
        is_cancelled = is_replaced and successor_arrives != "never"
        assert store.get(job.id).state == (State.CANCELLED if is_cancelled else ended.state), name


@pytest.mark.parametrize("successor_arrives", ["during the call", "after the call"])
def test_debouncing_does_not_abandon_a_workflow_halfway(store, successor_arrives):
    earlier_steps = {
        ("step", State.DONE): True,
        ("step", State.DEAD): True,  # the handler may be compensating
        ("wait", State.DONE): True,
        ("child", State.WAITING): True,
        ("sleep", State.DONE): False,
        ("", State.DONE): False,  # a signal that the handler hasn't reached
    }
    for (kind, state), continues in earlier_steps.items():
        for retry in ("retry", "retry of a step"):
            new = DEBOUNCED._replace(debounce=f"{kind} {state} {retry}")
            (job,) = store.begin(store.add([new], NOW), NOW, {})
            step_rows.put(store, None, step_rows.Step(job.id, "earlier", kind, state))
            assert bool(store.dispatched_before(new)) != continues
            if successor_arrives == "during the call":
                store.add([new], NOW)
            end(store, job, *ENDS[retry][:2])
            if successor_arrives == "after the call":
                store.add([new], NOW)
            expected = State.WAITING if continues else State.CANCELLED
            assert store.get(job.id).state == expected, new.debounce


def test_a_workflow_that_slept_through_its_successor_is_retried_only_by_a_person(store):
    ids = store.add([DEBOUNCED], NOW)
    end(store, *store.begin(ids, NOW, {}), ENDS["sleep"][0])
    store.add([DEBOUNCED], NOW)
    (job,) = store.begin(ids, NOW + 60, {})
    assert store.dispatched_before(DEBOUNCED) == []  # its resumption may wait at the router
    end(store, job, ENDS["retry"][0])
    assert store.get(job.id).state == State.CANCELLED
    store.restart(ids, NOW)
    end(store, *store.begin(ids, NOW, {}), ENDS["retry"][0])
    assert store.get(job.id).state == State.WAITING


def test_a_higher_priority_displaces_an_admitted_job_that_has_not_started(store):
    job = NewJob("add", share="acme", at_once=2)
    running, admitted, held = (store.add([job], NOW + n)[0] for n in range(3))
    due_jobs(store, NOW + 3, limit=9)
    store.begin([running], NOW + 3, {})
    (urgent,) = store.add([job._replace(priority=1)], NOW + 4)
    for expected in (urgent, admitted, held):
        assert [due.id for due in due_jobs(store, NOW + 5, limit=9)] == [expected]
        store.cancel(expected, NOW + 5)
