"""The rules for steps that don't depend on the database, and so are tested only on SQLite."""

# ruff: noqa: F811 - `job` is an imported fixture

from __future__ import annotations

from pathlib import Path

import pytest

from funker.jobs.queue import journal, step_rows, steps
from funker.jobs.queue.steps import StepRefused
from funker.jobs.queue.store import Job, State, Store
from funker.protocol.messages import JSON, PAUSE, RESUME_NOW, Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.spec import SpecError
from tests.unit.jobs.queue.test_steps import LOST, NOW, complete_step, end_call, job, run_step  # noqa: F401


@pytest.fixture
def store_place(tmp_path: Path) -> Path:
    return tmp_path / "jobs.db"


def test_a_value_from_a_key_that_may_only_signal_completes_nothing_but_a_wait(
    store: Store, job: Job
) -> None:
    for name in ("charge", "approved"):
        for _ in range(2):
            steps.reserve_for_wait(store, job, NOW, name)
        complete_step(store, job, name)
    assert step_rows.find(store, job.id, "charge").begun_at == NOW
    assert steps.begin(store, job, NOW, name="charge", run="a").state == State.RUNNING
    assert steps.begin(store, job, NOW, name="approved", run="a", kind="wait").state == State.DONE
    steps.reserve_for_wait(store, job, NOW, "approved")
    with pytest.raises(SpecError, match="name: 'charge' is a step, and a signal completes only"):
        steps.reserve_for_wait(store, job, NOW, "charge")


def test_a_signal_after_the_timeout_of_its_wait_counts_only_for_a_job_that_has_ended(
    store: Store, job: Job
) -> None:
    cases = {"in time": ("wait", 60, job), "late": ("wait", 59, job), "a sleep": ("sleep", 59, job)}
    cases["ended"] = ("wait", 59, job._replace(state=State.DEAD))
    counted = []
    for name, (kind, until, signalled) in cases.items():
        steps.begin(store, job, NOW, name=name, run="a", kind=kind, until=until)
        if steps.complete(store, signalled, NOW + 60, name=name, content_type=JSON, body=b"1")[1]:
            counted.append(name)
    assert counted == ["in time", "a sleep", "ended"]
    assert step_rows.find(store, job.id, "late").state == State.DEAD


def test_a_permanent_failure_is_final_and_so_is_a_timeout_unless_the_step_is_idempotent(
    store: Store, job: Job
) -> None:
    states = []
    for flag, idempotent in [("permanent", True), ("timed_out", False), ("timed_out", True)]:
        retried, name = job._replace(retries=5, idempotent=idempotent), f"{flag} {idempotent}"
        steps.begin(store, retried, NOW, name=name, run="a")
        states.append(
            steps.fail(store, retried, NOW, name=name, run="a", failure={flag: True}).state
        )
    assert states == [State.DEAD, State.DEAD, State.WAITING]


@pytest.mark.parametrize(("until", "after_s"), [(-5, 0), (-0.5, 0), (0.5, 0.5)])
def test_a_negative_duration_has_passed(until: float, after_s: float) -> None:
    sleep = step_rows.Step("job", "nap", kind="sleep")
    assert steps.scheduled(sleep, until, NOW).until == NOW + after_s
    assert steps.scheduled(sleep._replace(kind="step"), 60, NOW).until == NOW


def test_a_handler_that_asks_to_resume_at_once_does_not_wait_for_its_steps(
    store: Store, job: Job
) -> None:
    steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until=60)
    paused = end_call(store, job, RESUME_NOW)
    assert (paused.is_paused, paused.due_at, paused.awaits) == (True, NOW, "")


def test_a_signal_for_one_of_several_waits_just_before_the_suspension_wakes_the_job(
    store: Store, job: Job
) -> None:
    for name in ("legal", "tax"):
        steps.begin(store, job, NOW, name=name, run="a", kind="wait", until=60)
    complete_step(store, job, "tax")
    assert end_call(store, job, "legal\ntax").due_at == NOW


def test_a_step_without_its_result_counts_as_a_failure_unless_the_job_is_cancelled(
    store: Store, job: Job
) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    steps.fail(store, job, NOW, name="charge", run="a", failure={"has_run": True})
    cancelled = Error(code="cancelled", message="cancelled by the caller")
    ended = steps.after_call(store, job, cancelled, NOW)
    assert (ended.failures, ended.error["code"], "has run" in ended.error["message"]) == (
        1,
        "function_error",
        True,
    )
    store.cancel(job.id, NOW)
    assert steps.after_call(store, job, cancelled, NOW).state == State.CANCELLED


def put_step(store: Store, job: Job, name: str, **fields) -> None:
    step_rows.put(store, None, step_rows.Step(job.id, name, **{"kind": "step"} | fields))


def test_a_job_may_have_as_many_steps_as_the_limit_but_no_more(job: Job) -> None:
    last = step_rows.Step(job.id, "last", "step", position=steps.MAX_STEPS)
    assert steps.scheduled(last, 0, NOW).until == NOW
    with pytest.raises(StepRefused, match="can't begin"):
        steps.scheduled(last._replace(position=last.position + 1), 0, NOW)


def test_a_value_that_is_reserved_for_a_wait_does_not_skip_a_step(store: Store, job: Job) -> None:
    put_step(store, job, "pay", kind="", state=State.DONE, options='{"only_for": "wait"}')
    assert steps.begin(store, job, NOW, name="pay", run="a").state == State.RUNNING


def test_a_new_run_takes_over_an_idempotent_step_unless_it_has_run(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="charge", run="a")
    job = job._replace(idempotent=True, attempt=2)
    step = steps.begin(store, job, NOW, name="charge", run="b")
    assert (step.state, step.run, step.attempt) == (State.RUNNING, "b", 2)
    steps.fail(store, job, NOW, name="charge", run="b", failure={"has_run": True})
    with pytest.raises(StepRefused, match="has run"):
        steps.begin(store, job, NOW, name="charge", run="c")


@pytest.mark.parametrize("kind", ["step", "wait"])
def test_a_replay_leaves_a_finished_step_as_it_is(store: Store, job: Job, kind: str) -> None:
    put_step(store, job, "pay", kind=kind, state=State.DONE, until=NOW - 1, answer=b"1")
    (stored,) = step_rows.of_job(store, job.id)
    assert not complete_step(store, job, "pay", b"2")
    assert steps.begin(store, job, NOW, name="pay", run="b", kind=kind) == stored


def test_a_signal_replaces_a_result_that_was_omitted(store: Store, job: Job) -> None:
    put_step(store, job, "report", kind="child", state=State.DONE, error='{"message": "large"}')
    assert [complete_step(store, job, "report") for _ in range(2)] == [True, False]


def test_the_limit_applies_to_the_sum_of_the_results(store: Store, job: Job, monkeypatch) -> None:
    monkeypatch.setattr(steps, "MAX_RESULT_BYTES", 4)
    assert complete_step(store, job, "a", b"12")
    assert complete_step(store, job, "b", b"34")
    with pytest.raises(SpecError, match="would total 5 bytes"):
        complete_step(store, job, "c")


@pytest.mark.parametrize(
    ("attempt", "state", "failures"),
    [(2, State.DONE, 1), (2, State.DEAD, 1), (2, State.WAITING, 2), (1, State.DONE, 2)],
)
def test_only_a_step_that_this_call_has_finished_resets_the_count_of_failures(
    store: Store, job: Job, attempt: int, state: State, failures: int
) -> None:
    put_step(store, job, "pay", attempt=attempt, state=state)
    job = job._replace(attempt=2, failures=1)
    assert steps.after_call(store, job, LOST, NOW).failures == failures


@pytest.mark.parametrize(("workflow", "state"), [(True, State.WAITING), (False, State.LOST)])
def test_a_crash_before_the_first_step_is_retried_only_in_a_declared_workflow(
    store: Store, job: Job, workflow: bool, state: State
) -> None:
    assert steps.after_call(store, job, LOST, NOW, CallPolicy(workflow=workflow)).state == state


def test_a_lost_job_names_the_open_step_that_is_not_idempotent(store: Store, job: Job) -> None:
    put_step(store, job, "a read", state=State.RUNNING, options='{"idempotent": true}')
    put_step(store, job, "charge", state=State.RUNNING)
    assert "'charge' may have run" in end_call(store, job, LOST).error


def test_a_job_that_is_cancelled_during_its_call_is_not_retried(store: Store, job: Job) -> None:
    run_step(store, job, "pay")
    store.cancel(job.id, NOW)
    assert steps.after_call(store, job, LOST, NOW).state == State.CANCELLED


@pytest.mark.parametrize(
    ("code", "message", "has_run"),
    [
        ("payload_too_large", "the result has 9 bytes", True),
        ("payload_too_large", "the input has 9 bytes", False),
        ("function_error", "the result has 9 bytes", False),
    ],
)
def test_a_job_whose_result_is_too_large_counts_as_having_run(
    store: Store, job: Job, code: str, message: str, has_run: bool
) -> None:
    ended = steps.after_call(store, job, Error(code=code, message=message), NOW)
    assert (ended.state, ended.error["code"]) == (State.DEAD, code)
    assert ("has run" in ended.error["message"]) == ("hint" in ended.error) == has_run


@pytest.mark.parametrize(
    ("step_state", "retries", "state"),
    [
        (State.CANCELLED, 0, State.LOST),
        (State.CANCELLED, 1, State.WAITING),
        (State.DONE, 0, State.DEAD),
    ],
)
def test_a_job_is_lost_if_its_final_failure_has_cancelled_a_running_step(
    store: Store, job: Job, step_state: State, retries: int, state: State
) -> None:
    put_step(store, job, "charge", state=step_state, sequence=1)
    failure = Error(code="function_error", message="no stock")
    ended = steps.after_call(store, job._replace(retries=retries), failure, NOW)
    assert ended.state == state
    assert ("'charge' may have run" in ended.error["message"]) == (state == State.LOST)


@pytest.mark.parametrize(
    ("fields", "is_paused"),
    [
        ({"kind": "child", "state": State.DONE}, True),
        ({"kind": "child", "state": State.DONE, "sequence": 1}, False),
        ({"kind": "step", "state": State.DONE}, False),
    ],
)
def test_a_pause_for_a_step_that_ended_before_the_call_counts_only_for_an_unseen_child(
    store: Store, job: Job, fields: dict, is_paused: bool
) -> None:
    put_step(store, job, "report", ended_at=NOW - 1, **fields)
    ended = end_call(store, job, "report")
    assert ended.state == (State.WAITING if is_paused else State.DONE)


def test_a_pause_without_a_body_waits_for_the_steps_of_its_call(store: Store, job: Job) -> None:
    steps.begin(store, job, NOW, name="nap", run="a", kind="sleep", until=60)
    pause = Result(id=job.id, content_type=PAUSE)
    assert steps.after_call(store, job, pause, NOW).due_at == NOW + 60


def test_a_binary_result_with_the_content_type_of_a_pause_is_kept(store: Store, job: Job) -> None:
    ended = steps.after_call(store, job, Result(id=job.id, content_type=PAUSE, body=b"\xff"), NOW)
    assert (ended.state, ended.answer) == (State.DONE, b"\xff")


def time_out(store: Store, job: Job, **options: object) -> None:
    journal.update(store, job, NOW, "a", [], [journal.Reached("pay", "step", 0, options=options)])
    steps.fail(store, job, NOW, name="pay", run="a", failure={"timed_out": True})


@pytest.mark.parametrize(
    ("options", "is_function_idempotent", "is_unsafe"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"idempotent": True}, False, False),
        ({"idempotent": False}, True, True),
    ],
)
def test_a_step_that_timed_out_is_safe_to_repeat_only_if_it_is_idempotent(
    store, job, options, is_function_idempotent, is_unsafe
):
    time_out(store, job, **options)
    policies = {job.function: CallPolicy(idempotent=is_function_idempotent)}
    assert bool(steps.unsafe_after_timeout(store, [job.id], policies)) == is_unsafe


@pytest.mark.parametrize("state", [State.RUNNING, State.DEAD])
@pytest.mark.parametrize("later", [[], [journal.Reached("refund", "step", 1)]])
def test_a_step_that_timed_out_accepts_a_result_only_if_its_job_ended_there(
    store, job, state, later
):
    time_out(store, job)
    journal.update(store, job, NOW, "a", [journal.Seen("pay", 1)], later)
    job = job._replace(state=state)
    _, is_new = steps.complete(store, job, NOW, name="pay", content_type=JSON, body=b"1")
    assert is_new == (state == State.DEAD and not later)


def test_a_later_error_does_not_hide_that_an_attempt_timed_out(store, job):
    time_out(store, job, idempotent=True, retries=1)
    steps.begin(store, job, NOW + 60, name="pay", run="a")
    assert steps.fail(store, job, NOW + 60, name="pay", run="a", failure={}).has_timed_out
