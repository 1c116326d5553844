"""The journal of a workflow and its child jobs, on SQLite and PostgreSQL."""

from __future__ import annotations

import pytest

from funker.jobs.queue import journal, serialize, step_rows, steps
from funker.jobs.queue.journal import Reached, Seen
from funker.jobs.queue.store import Job, NewJob, State, Store, Transition
from funker.protocol.messages import Error
from tests.unit.jobs.queue.test_steps import LOST, NOW, answer, end, job, take  # noqa: F401
from tests.unit.jobs.queue.test_store import begun


@pytest.mark.parametrize("state", [State.DONE, State.DEAD, State.CANCELLED])
def test_the_end_of_a_child_wakes_its_parent(store: Store, job: Job, state: State) -> None:  # noqa: F811
    (id,) = store.add([NewJob("part", parent="1d" * 16)], NOW)
    journal.update(store, job, NOW, "a", [], [Reached("part", "child", 0, child=id)])
    parent = end(store, job, "part")
    assert serialize.describe(parent)["says"] == "waits for 1 child job"
    assert parent.due_at > NOW + 86400
    if state == State.CANCELLED:
        store.cancel(id, NOW + 1)
    else:
        (child,) = begun(store, NOW)
        store.end(child, Transition(state, answer=b"7", answer_type="application/json"), NOW + 1)
    (resumed,) = begun(store, NOW + 1)
    (step,) = journal.load(store, resumed, NOW + 1, "b")
    expected = (State.DONE, b"7") if state == State.DONE else (State.DEAD, None)
    assert (step.state, step.answer) == expected


def test_a_cancelled_step_keeps_a_late_result(store: Store, job: Job) -> None:  # noqa: F811
    journal.update(store, job, NOW, "a", [], [Reached("charge", "step", 0)])
    journal.update(store, job, NOW, "a", [Seen("charge", 1, is_cancelled=True)], [])
    assert answer(store, job, "charge", b"7")
    (step,) = journal.load(store, job, NOW, "b")
    assert (step.is_cancelled, step.sequence, step.answer) == (True, 1, b"7")


@pytest.mark.parametrize(("idempotent", "state"), [(True, State.WAITING), (False, State.LOST)])
def test_only_an_idempotent_step_survives_a_crash(
    store: Store,
    job: Job,  # noqa: F811
    idempotent: bool,
    state: State,
) -> None:
    reached = Reached("charge", "step", 0, options={"idempotent": idempotent})
    journal.update(store, job, NOW, "a", [], [reached])
    assert end(store, job, LOST).state == state


@pytest.mark.parametrize(
    ("idempotent", "later", "state"),
    [(False, [], State.LOST), (True, [], State.DEAD), (False, ["refund"], State.DEAD)],
)
def test_a_failed_job_names_the_step_that_it_interrupted_and_that_a_retry_would_repeat(
    store: Store,
    job: Job,  # noqa: F811
    idempotent: bool,
    later: list[str],
    state: State,
) -> None:
    reached = Reached("charge", "step", 0, options={"idempotent": idempotent})
    journal.update(store, job, NOW, "a", [], [reached])
    cancelled = Seen("charge", 1, is_cancelled=True)
    journal.update(store, job, NOW, "a", [cancelled], [Reached(name, "step", 1) for name in later])
    for name in later:
        answer(store, job, name, b"7")
    ended = end(store, job, Error(code="function_error", message="no hotel"))
    assert ended.state == state
    assert "no hotel" in ended.error
    assert ("the step 'charge' may have run" in ended.error) == (state == State.LOST)


def test_steps_without_a_journal_get_the_order_of_their_positions(store: Store, job: Job) -> None:  # noqa: F811
    take(store, job, "charge", 0)
    take(store, job, "in a branch", None)
    steps.begin(store, job, NOW, name="approved", run="a", kind="wait", until="1d", passed=1)
    journal.load(store, job, NOW, "b")
    order = {
        step.name: (step.begun_after, step.sequence) for step in step_rows.of_job(store, job.id)
    }
    assert order == {"charge": (0, 1), "in a branch": (None, 0), "approved": (1, 0)}
