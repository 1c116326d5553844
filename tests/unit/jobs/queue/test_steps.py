"""The store's rules for steps, on SQLite and PostgreSQL."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from funker.jobs.db import schema
from funker.jobs.queue import step_rows, steps
from funker.jobs.queue.steps import StepRefused
from funker.jobs.queue.store import Job, NewJob, State, Store
from funker.protocol.messages import JSON, PAUSE, Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.spec import SpecError
from tests.due_jobs import due_jobs
from tests.unit.jobs.queue.test_store import begin_due

NOW = datetime(2027, 1, 1, 12, tzinfo=UTC).timestamp()
LOST = Error(code="replica_lost", message="the replica is gone")


@pytest.fixture
def job(store: Store) -> Job:
    store.add([NewJob("order")], NOW)
    return begin_due(store, NOW)[0]


def complete_step(store: Store, job: Job, name: str, body: bytes = b"1") -> bool:
    return steps.complete(store, job, NOW, name=name, content_type=JSON, body=body)[1]


def end_call(store: Store, job: Job, outcome: Error | str) -> Job:
    """End the job's call with an error, or with a pause for a step."""
    if isinstance(outcome, str):
        outcome = Result(id=job.id, content_type=PAUSE, body=outcome.encode())
    store.end(job, steps.after_call(store, job, outcome, NOW), NOW)
    return store.get(job.id)


def test_only_the_first_signal_counts(store: Store, job: Job) -> None:
    assert [complete_step(store, job, "approved", body) for body in (b"1", b"2")] == [True, False]
    wait = steps.begin(store, job, NOW, name="approved", run="a", kind="wait", until="1d")
    assert (wait.state, wait.answer) == (State.DONE, b"1")


def test_beginning_a_step_is_idempotent_for_its_run_and_refused_for_another(
    store: Store, job: Job
) -> None:
    for _ in range(2):
        assert steps.begin(store, job, NOW, name="charge", run="a").state == State.RUNNING
    with pytest.raises(StepRefused):
        steps.begin(store, job, NOW, name="charge", run="b")
    assert end_call(store, job, LOST).state == State.LOST


def test_a_signal_just_before_the_suspension_wakes_the_job(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="approved", run="a", kind="wait", until="14d")
    complete_step(store, job, "approved")
    assert end_call(store, job, "approved").due_at == NOW


@pytest.mark.parametrize(
    ("until", "hours"),
    [("2d", 48), (3600, 1), ("2027-01-01T15:00+01:00", 2), ("CRON_TZ=Asia/Tokyo 0 9 * * *", 12)],
)
def test_a_sleep_ends_after_a_duration_at_a_time_or_at_a_tick(
    store: Store, job: Job, until: str, hours: int
) -> None:
    steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until=until)
    assert end_call(store, job, "nap").due_at == NOW + 3600 * hours


def test_a_sleep_without_a_time_is_refused(store: Store, job: Job) -> None:
    with pytest.raises(SpecError, match="'soon' is not a duration, time or schedule"):
        steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until="soon")


def test_three_crashes_at_the_same_step_end_the_job(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    complete_step(store, job, "charge")
    states = [end_call(store, job, LOST).state]
    while states[-1] == State.WAITING:
        states.append(end_call(store, begin_due(store, NOW + 3600)[0], LOST).state)
    assert states == [State.WAITING, State.WAITING, State.LOST]


def test_results_over_the_limit_are_refused(store: Store, job: Job) -> None:
    complete_step(store, job, "first", bytes(steps.MAX_RESULT_BYTES))
    with pytest.raises(SpecError, match="the limit is"):
        complete_step(store, job, "second")
    steps.begin(store, job, NOW, name="third", run="a")
    complete_step(store, job, "third")
    assert {step.name: step.state for step in step_rows.of_job(store, job.id)}[
        "third"
    ] == State.RUNNING


def test_removing_a_job_removes_its_steps(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    end_call(store, job, LOST)
    store.remove([job.id])
    assert step_rows.of_job(store, job.id) == []


def test_a_new_process_does_not_wake_sleeping_jobs_early(
    store: Store, job: Job, store_location: str
) -> None:
    steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until="14d")
    end_call(store, job, "nap")
    after = Store(store_location)
    after.limit_retry_delays(NOW)
    assert (due_jobs(after, NOW + 3600, limit=10), after.next_due()) == (
        [],
        NOW + 14 * 86400,
    )
    after.close()


@pytest.mark.parametrize("body", ["hello", "", "approved", "early", "\napproved"])
def test_the_content_type_alone_is_no_pause(store: Store, job: Job, body: str) -> None:
    steps.begin(store, job, NOW, name="approved", run="a", kind="wait", until="1d")
    assert end_call(store, job, "approved").is_paused
    complete_step(store, job, "approved")
    complete_step(store, job, "early")
    (second_call,) = begin_due(store, NOW + 1)
    ended = end_call(store, second_call, body)
    assert (ended.state, ended.answer, ended.answer_type) == (State.DONE, body.encode(), PAUSE)


def test_a_call_that_has_taken_a_step_may_pause_for_a_new_call(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    complete_step(store, job, "charge")
    paused = end_call(store, job, "")
    assert (paused.state, paused.due_at) == (State.WAITING, NOW)


def test_a_pause_with_a_wrong_name_waits_for_the_steps_of_its_call(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="approved", run="a", kind="wait", until=60)
    paused = end_call(store, job, "approved\r\n")
    assert (paused.due_at, paused.awaits) == (NOW + 60, "approved")


@pytest.mark.parametrize(("is_signalled", "due_at"), [(False, NOW + 60), (True, NOW)])
def test_a_pause_counts_if_an_earlier_call_has_begun_its_wait(
    store: Store, job: Job, is_signalled: bool, due_at: float
) -> None:
    wait = step_rows.Step(job.id, "approved", kind="wait", attempt=0, until=NOW + 60, begun_at=NOW)
    with store.transaction() as connection:
        connection.execute(schema.steps.insert(), wait._asdict())
    if is_signalled:
        complete_step(store, job, "approved")
    paused = end_call(store, job, "approved")
    assert (paused.is_paused, paused.due_at) == (True, due_at)


def run_step(store: Store, job: Job, name: str) -> None:
    steps.begin(store, job, NOW, name=name, run="a")
    complete_step(store, job, name)


def test_an_idempotent_job_runs_an_open_step_again(store: Store) -> None:
    store.add([NewJob("order", idempotent=True)], NOW)
    (job,) = begin_due(store, NOW)
    steps.begin(store, job, NOW, name="charge", run="a")
    assert end_call(store, job, LOST).state == State.WAITING
    step = steps.begin(store, begin_due(store, NOW + 60)[0], NOW + 60, name="charge", run="b")
    assert (step.state, step.run, step.attempt, step.until) == (State.RUNNING, "b", 2, None)


@pytest.mark.parametrize(
    ("kind", "outcome"),
    [
        ("sleep", {"state": State.DONE, "value": None}),
        (
            "wait",
            {"state": State.DEAD, "failure": {"message": "timed out waiting for the signal 'it'"}},
        ),
    ],
)
def test_a_sleep_or_wait_ends_at_its_first_deadline(
    store: Store, job: Job, kind: str, outcome: dict[str, object]
) -> None:
    def begin_step(now: float) -> step_rows.Step:
        return steps.begin(store, job, now, name="it", run="a", kind=kind, until=60)

    waiting = {"name": "it", "kind": kind, "state": State.WAITING, "position": 0}
    assert [begin_step(now).to_json() for now in (NOW, NOW + 59)] == [waiting, waiting]
    ended = begin_step(NOW + 60)
    assert ended.to_json().items() >= (waiting | outcome).items()
    assert (ended.begun_at, ended.ended_at) == (NOW, NOW + 60)
    assert not complete_step(store, job, "it")


def test_a_failed_step_is_retried_as_often_as_its_job_allows(store: Store, job: Job) -> None:
    def fail(run: str, now: float) -> step_rows.Step:
        return steps.fail(store, job, now, name="charge", run=run, failure={"message": run})

    job = job._replace(retries=1)
    with pytest.raises(SpecError, match="name: the step 'charge' hasn't begun"):
        fail("a", NOW)
    running = steps.begin(store, job, NOW, name="charge", run="a")
    assert fail("another run", NOW) == running
    waiting = fail("a", NOW)
    assert (waiting.state, waiting.failures) == (State.WAITING, 1)
    assert NOW < waiting.until < NOW + steps.INITIAL_BACKOFF_S
    assert fail("a", NOW) == waiting, "a repeated request counts once"
    assert steps.begin(store, job, NOW, name="charge", run="b") == waiting
    assert steps.begin(store, job, waiting.until, name="charge", run="b").state == State.RUNNING
    dead = fail("b", NOW + 5)
    assert (dead.state, dead.failures, dead.ended_at) == (State.DEAD, 2, NOW + 5)
    assert json.loads(dead.error) == {"message": "b"}
    assert step_rows.of_job(store, job.id) == [dead]


def test_a_step_whose_result_is_too_large_is_not_retried(
    store: Store, job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "MAX_RESULT_BYTES", 1)
    steps.begin(store, job, NOW, name="charge", run="a")
    assert complete_step(store, job._replace(retries=5), "charge", b"12")
    (step,) = step_rows.of_job(store, job.id)
    assert "2 bytes, the limit is 1" in step.to_json()["failure"]["message"]
    ended = end_call(store, job._replace(retries=5), "charge")
    assert ended.state == State.DEAD
    assert "the step 'charge' has run, but" in ended.error
    assert store.unsafe_to_restart([job.id], are_named=False) == {job.id: "too_large"}


@pytest.mark.parametrize("outcome", ["charge", LOST], ids=["suspended", "crashed"])
def test_a_step_without_a_storable_result_needs_a_signal_and_a_restart(
    store: Store, job: Job, outcome: Error | str
) -> None:
    job = job._replace(idempotent=True, retries=5)
    steps.begin(store, job, NOW, name="charge", run="a")
    failure = {"message": "its result is a socket", "has_run": True}
    steps.fail(store, job, NOW, name="charge", run="a", failure=failure)
    with pytest.raises(StepRefused, match="has run, but its result is a socket"):
        steps.begin(store, job, NOW, name="charge", run="b")
    assert end_call(store, job, outcome).state == State.LOST

    assert complete_step(store, job, "charge", b"7")
    store.restart([job.id], NOW)
    replayed = steps.begin(store, begin_due(store, NOW)[0], NOW, name="charge", run="c")
    assert (replayed.state, replayed.answer) == (State.DONE, b"7")


@pytest.mark.parametrize(
    ("own", "policy", "expected"),
    [
        (None, None, (False, None)),
        (None, CallPolicy(retries=3), (False, None)),
        (None, CallPolicy(idempotent=True, retries=3), (True, 3)),
        (0, CallPolicy(idempotent=True, retries=3), (True, 0)),
        (1, CallPolicy(idempotent=True, retries=3), (True, 1)),
    ],
)
def test_steps_follow_the_job_and_then_an_idempotent_function(job: Job, own, policy, expected):
    merged = steps.with_defaults(job._replace(retries=own), policy)
    assert (merged.idempotent, merged.retries) == expected


@pytest.mark.parametrize("code", ["function_timeout", "function_crashed", "replica_lost"])
@pytest.mark.parametrize("idempotent", ["job", "function", "neither"])
def test_an_interrupted_step_runs_three_times_if_it_is_idempotent(
    store: Store, code: str, idempotent: str
) -> None:
    store.add([NewJob("order", idempotent=idempotent == "job")], NOW)
    policy = CallPolicy(idempotent=idempotent == "function")
    runs = 0
    while due := begin_due(store, NOW + 3600):
        (job,) = due
        runs += 1
        steps.begin(store, steps.with_defaults(job, policy), NOW, name="charge", run=str(runs))
        outcome = Error(code=code, message="interrupted")
        store.end(job, steps.after_call(store, job, outcome, NOW, policy), NOW)
    assert runs == (1 if idempotent == "neither" else 3)


def test_a_pause_lasts_until_the_first_of_its_steps_is_due(store: Store, job: Job) -> None:
    for name, kind, until in (("nap", "sleep", 60), ("legal", "wait", 90), ("tax", "wait", 120)):
        steps.begin(store, job, NOW, name=name, run="a", kind=kind, until=until)
    steps.begin(store, job, NOW, name="not named", run="a", kind="sleep", until=30)
    paused = end_call(store, job, "nap\nlegal\ntax")
    assert (paused.due_at, paused.awaits in ("legal", "tax")) == (NOW + 60, True)
    complete_step(store, job, "legal")
    assert store.get(job.id).due_at == NOW


def test_a_job_that_is_cancelled_during_its_call_does_not_pause(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until="1d")
    store.cancel(job.id, NOW)
    assert end_call(store, job, "nap").state == State.CANCELLED


def test_crashes_at_different_steps_do_not_end_the_job(store: Store, job: Job) -> None:
    for number in range(4):
        run_step(store, job, f"step {number}")
        ended = end_call(store, job, LOST)
        assert (ended.state, ended.failures) == (State.WAITING, 1)
        (job,) = begin_due(store, NOW + 60)


def test_a_sleep_may_take_as_long_as_the_limit_but_no_longer(store: Store, job: Job) -> None:
    with pytest.raises(SpecError):
        steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until=steps.MAX_WAIT_S + 1)
    nap = steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until=steps.MAX_WAIT_S)
    assert nap.until == NOW + steps.MAX_WAIT_S


def test_a_result_keeps_its_content_type_and_replaces_an_earlier_failure(
    store: Store, job: Job
) -> None:
    job = job._replace(retries=1)
    steps.begin(store, job, NOW, name="charge", run="a")
    steps.fail(store, job, NOW, name="charge", run="a", failure={"message": "declined"})
    steps.complete(store, job, NOW, name="charge", content_type="text/plain", body=b"paid")
    (step,) = step_rows.of_job(store, job.id)
    assert (step.answer, step.answer_type, step.error) == (b"paid", "text/plain", "")


def test_a_step_of_a_job_without_retries_runs_once(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    failed = steps.fail(store, job, NOW, name="charge", run="a", failure={"message": "declined"})
    assert failed.state == State.DEAD
