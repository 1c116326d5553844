"""Whether a job finishes or is retried after each outcome of its call."""

from __future__ import annotations

import pytest

from funker.jobs.queue import retries, serialize, steps
from funker.jobs.queue.store import Job, NewJob, State, Store
from funker.protocol.messages import Error, Result
from funker.protocol.retry_policy import CallPolicy

NOW = 1_000_000.0


def a_job(store: Store, **fields: object) -> Job:
    ids = store.add([NewJob("add", **fields)], NOW)  # type: ignore[arg-type]
    (job,) = store.begin(ids, NOW, {})
    return job


def test_a_result_ends_a_job(store: Store) -> None:
    ended = retries.after_call(a_job(store), Result(body=b"3", id="1d" * 16), NOW)
    assert (ended.state, ended.answer, ended.answer_type) == (State.DONE, b"3", "application/json")


@pytest.mark.parametrize("kind", ["text/\0", "text/\ud800"])
def test_any_content_type_can_be_stored(store: Store, kind: str) -> None:
    job = a_job(store)
    result = Result(body=b"3", id="1d" * 16, content_type=kind)
    assert store.end(job, retries.after_call(job, result, NOW), NOW)
    assert [job.state for job in store.ls()] == [State.DONE]


@pytest.mark.parametrize(
    ("fields", "may_run"),
    [
        ({"code": "cancelled", "replica": "add.1"}, False),
        ({"code": "cancelled", "retry_safe": True}, False),
        ({"code": "function_error", "replica": "add.1"}, False),
        ({"code": "cancelled"}, True),
        ({"code": "replica_lost"}, True),
    ],
)
def test_a_cancelled_job_says_if_its_handler_may_have_kept_running(store, fields, may_run):
    job = a_job(store, retries=3)
    ended = retries.after_call(job, Error(message="oh", **fields), NOW, cancel_requested=True)
    store.end(job, ended, NOW)
    (status,) = map(serialize.describe, store.ls())
    assert (status["state"], "may have kept running" in status["says"]) == ("cancelled", may_run)


def test_a_cancelled_job_is_not_retried(store: Store) -> None:
    job = a_job(store, retries=3)
    failed = Error(code="function_error", message="oh")
    assert retries.after_call(job, failed, NOW).state == State.WAITING
    assert retries.after_call(job, failed, NOW, cancel_requested=True).state == State.CANCELLED


@pytest.mark.parametrize(
    ("fields", "code", "safe", "state"),
    [
        ({}, "function_error", False, State.DEAD),
        ({"idempotent": True}, "function_error", False, State.DEAD),
        ({"retries": 1}, "function_error", False, State.WAITING),
        ({"retries": 1}, "unauthorized", True, State.DEAD),
        ({}, "replica_lost", False, State.LOST),
        ({"idempotent": True}, "replica_lost", False, State.WAITING),
        ({}, "cancelled", False, State.CANCELLED),
        # The job hasn't run, so the job continues to wait.
        ({}, "queue_full", True, State.WAITING),
        ({}, "deadline_exceeded", True, State.WAITING),
        ({}, "deadline_exceeded", False, State.DEAD),
        ({"expires_at": NOW}, "queue_full", True, State.DEAD),
    ],
)
def test_an_error_ends_a_job_or_leads_to_a_retry(
    store: Store, fields: dict[str, object], code: str, safe: bool, state: State
) -> None:
    ended = retries.after_call(
        a_job(store, **fields), Error(code=code, message="", retry_safe=safe), NOW
    )
    assert ended.state == state
    assert ended.error is not None
    assert ended.error["code"] == code


def test_each_retry_has_its_own_call_until_none_is_left(
    store: Store,
) -> None:
    job = a_job(store, retries=2)
    error = Error(code="function_error", message="")
    ids = {retries.call_id(job)}
    for _ in range(2):
        ended = retries.after_call(job, error, NOW)
        assert ended.state == State.WAITING
        job = job._replace(failures=ended.failures, attempt=job.attempt + 1)
        ids.add(retries.call_id(job))
    assert retries.after_call(job, error, NOW).state == State.DEAD
    assert len(ids) == 3


@pytest.mark.parametrize(
    ("code", "states"),
    [
        ("replica_lost", [State.WAITING, State.WAITING, State.LOST]),
        ("function_crashed", [State.WAITING, State.WAITING, State.DEAD]),
        ("function_error", [State.DEAD]),
        ("function_timeout", [State.DEAD]),
    ],
)
def test_a_workflow_resumes_twice_after_crashes_before_its_first_step(store, code, states):
    job, error = a_job(store), Error(code=code, message="oh")
    for state in states:
        ended = steps.after_call(store, job, error, NOW, CallPolicy(workflow=True))
        assert (ended.state, ended.error["message"]) == (state, "oh")
        job = job._replace(failures=ended.failures)


def test_a_workflow_does_not_repeat_a_step_that_may_have_run(store):
    job, error = a_job(store), Error(code="replica_lost", message="oh")
    steps.begin(store, job, NOW, name="charge", run="a")
    assert steps.after_call(store, job, error, NOW, CallPolicy(workflow=True)).state == State.LOST


def test_a_job_that_is_lost_before_any_step_names_the_option(store):
    ended = steps.after_call(store, a_job(store), Error(code="replica_lost", message="oh"), NOW)
    assert ended.state == State.LOST
    assert "`--workflow`" in ended.error["message"]
