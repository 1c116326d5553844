"""A debounced job doesn't start while an earlier one is in progress."""

import pytest

from funker.jobs.queue import serialize, step_rows
from funker.jobs.queue.scheduling.predecessors import RECHECK_INTERVAL_S, wake_successor
from funker.jobs.queue.store import NewJob, State, Transition
from tests.unit.jobs.queue.scheduling.test_expiry import NOW, begin

JOB = NewJob("add", debounce="customer")
RETRY = Transition(State.WAITING, NOW + 60, failures=1)
PAUSE = Transition(State.WAITING, NOW + 60, is_paused=True)


def workflow(store, new=JOB):
    """Start a job that has finished a step, so that no successor cancels it."""
    store.add([new], NOW)
    (job,) = begin(store, NOW).started
    step_rows.put(store, None, step_rows.Step(job.id, "charge", "step", State.DONE))
    return job


def started(store, now=NOW):
    return [job.id for job in begin(store, now).started]


@pytest.mark.parametrize(
    ("ended", "step_failures", "waits"),
    [
        pytest.param(None, 0, True, id="running"),
        pytest.param(RETRY, 0, True, id="retry"),
        pytest.param(PAUSE, 1, True, id="retry of a step"),
        pytest.param(PAUSE._replace(due_at=NOW), 0, True, id="about to resume"),
        pytest.param(PAUSE, 0, False, id="sleep"),
        pytest.param(Transition(State.DONE), 0, False, id="done"),
        pytest.param(Transition(State.DEAD), 0, False, id="dead"),
    ],
)
def test_a_successor_waits_while_its_predecessor_is_in_progress(store, ended, step_failures, waits):
    old = workflow(store)
    step_rows.put(store, None, step_rows.Step(old.id, "write", "step", failures=step_failures))
    if ended:
        store.end(old, ended, NOW)
    new, *others = store.add([JOB, JOB._replace(caller="ann"), JOB._replace(debounce="2")], NOW)
    ids = started(store)
    assert {*others} <= {*ids}
    assert (new not in ids) == waits
    says = serialize.describe(store.get(new))["says"]
    assert says == ("waits for an earlier debounced job" if waits else "")


def test_the_end_of_a_job_starts_its_successor_but_shortens_no_delay(store):
    for delay_s in (0, 30):
        job = JOB._replace(debounce=f"delay {delay_s}")
        old = workflow(store, job)
        new = store.add([job._replace(due_at=NOW + delay_s)], NOW)
        assert started(store) == []
        store.end(old, Transition(State.DONE), NOW)
        wake_successor(store, old, NOW)
        assert started(store) == ([] if delay_s else new)


def test_a_successor_starts_after_its_predecessor_is_cancelled(store):
    old = workflow(store)
    store.end(old, RETRY, NOW)
    new = store.add([JOB], NOW)
    assert started(store) == []
    store.cancel(old.id, NOW)
    assert started(store, NOW + RECHECK_INTERVAL_S) == new


def test_a_workflow_resumes_while_its_successor_is_running(store):
    old = workflow(store)
    store.end(old, PAUSE, NOW)
    new = store.add([JOB], NOW)
    assert started(store) == new
    assert started(store, PAUSE.due_at) == [old.id]


def test_a_successor_leaves_its_concurrency_key_to_its_predecessor(store):
    keyed = JOB._replace(share="acme", at_once=1)
    old = workflow(store, keyed)
    store.end(old, RETRY, NOW)
    store.add([keyed._replace(priority=1)], NOW)
    first_round = begin(store, RETRY.due_at)
    assert (first_round.started, first_round.next_at) == ([], RETRY.due_at)
    assert started(store, RETRY.due_at) == [old.id]


def test_a_successor_does_not_wait_longer_if_the_clock_is_set_back(store):
    old = workflow(store)
    new = store.add([JOB], NOW)
    assert started(store) == []
    store.end(old, Transition(State.DONE), NOW)
    store.limit_retry_delays(NOW - 3600)
    assert started(store, NOW - 3600) == new
